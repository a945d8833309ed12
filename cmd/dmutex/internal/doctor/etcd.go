package doctor

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
)

// Etcd creates a client with connect. It checks each of the client's endpoints, the cluster as a
// whole, and whether existing keys suggest that prefix is wrong.
func Etcd(ctx context.Context, connect func() (*clientv3.Client, error), prefix, name string) []Finding {
	ctx, cancel := context.WithTimeout(ctx, checkTimeout)
	defer cancel()
	cluster := &serverFindings{name: name}
	client, err := connect()
	if err != nil {
		cluster.addUnusable(err)
		return cluster.findings
	}
	defer client.Close()

	members := make([]etcdMember, len(client.Endpoints()))
	var checks sync.WaitGroup
	for i, endpoint := range client.Endpoints() {
		members[i].name = endpoint
		checks.Go(func() { members[i].check(ctx, client) })
	}
	checks.Wait()

	var all []Finding
	first := slices.IndexFunc(members, func(m etcdMember) bool { return m.status.GetLeader() != 0 })
	for _, m := range members {
		for _, f := range m.findings {
			// As long as some member has a leader, this member's problem does not prevent locking.
			f.preventsLocking = f.preventsLocking && first < 0
			all = append(all, f)
		}
		if first >= 0 && m.status != nil && m.status.GetHeader().GetClusterId() != members[first].status.GetHeader().GetClusterId() {
			cluster.addBlocking(Broken, "are not one cluster, so two hosts can get the same lock: %s and %s differ", members[first].name, m.name)
		}
	}
	if first >= 0 && len(cluster.findings) == 0 {
		members[first].checkCluster(ctx, client, cluster)
	}
	if slices.ContainsFunc(members, func(m etcdMember) bool { return m.status.GetLeader() != 0 || m.denied }) {
		checkPrefix(ctx, client, strings.TrimSuffix(prefix, "/")+"/", cluster)
	}
	return append(all, cluster.findings...)
}

type etcdMember struct {
	serverFindings
	status *pb.StatusResponse // nil if it is not known
	denied bool               // the member answers, but this user may not read its status
}

func (m *etcdMember) check(ctx context.Context, client *clientv3.Client) {
	// Use only half of checkTimeout, so that time is left to check the cluster if this member does
	// not answer.
	ctx, cancel := context.WithTimeout(ctx, checkTimeout/2)
	defer cancel()
	conn, err := client.Dial(m.name)
	if err == nil {
		defer conn.Close()
		err = m.measureLatency(ctx, maxHealthyLatency, func(ctx context.Context) (err error) {
			m.status, err = pb.NewMaintenanceClient(conn).Status(ctx, new(pb.StatusRequest))
			return rpctypes.Error(err)
		})
	}
	switch {
	case errors.Is(err, rpctypes.ErrPermissionDenied):
		m.denied = true
		m.add(Unknown, "does not tell this user about its leader, members and alarms: run dmutex doctor as etcd's root to see those")
	case err != nil:
		m.addUnusable(err)
	case m.status.Leader == 0:
		m.addBlocking(AtRisk, "has no leader: a majority of the members has to run, and to reach each other")
	case m.status.IsLearner:
		m.add(AtRisk, "is a learner, which refuses locks: name only members that vote")
	case m.status.DbSizeQuota > 0 && m.status.DbSize > m.status.DbSizeQuota/5*4:
		m.add(AtRisk, "has used %d %% of its quota, and grants no locks beyond it: compact and defragment", 100*m.status.DbSize/m.status.DbSizeQuota)
	}
}

// checkCluster adds the findings about the cluster that m belongs to. m's status must show a
// leader.
func (m *etcdMember) checkCluster(ctx context.Context, client *clientv3.Client, cluster *serverFindings) {
	// The status has the alarms of all members.
	for _, alarm := range m.status.Errors {
		cluster.addBlocking(Broken, "has an alarm (%s), and refuses writes: remove its cause, and run etcdctl alarm disarm", strings.Join(strings.Fields(alarm), " "))
	}
	conn, err := client.Dial(m.name)
	var list *pb.MemberListResponse
	if err == nil {
		defer conn.Close()
		list, err = pb.NewClusterClient(conn).MemberList(ctx, new(pb.MemberListRequest))
	}
	if err != nil {
		cluster.add(Unknown, "does not list its members: %v", rpctypes.Error(err))
		return
	}
	voters := len(slices.DeleteFunc(list.Members, (*pb.Member).GetIsLearner))
	switch named := len(client.Endpoints()); {
	case voters < 3:
		cluster.add(AtRisk, "has no locks while one member is down, since it has only %d: use three", voters)
	case named == 1:
		cluster.add(AtRisk, "is one address for %d members: unless it balances between them, name them all", voters)
	default:
		cluster.add(Healthy, "has %d members of etcd %s, of which %d may fail", voters, m.status.Version, (voters-1)/2)
	}
	cluster.add(Unknown, "starts --min-hold and acquire --for anew at each election, unless its members have --feature-gates=LeaseCheckpoint=true")
}
