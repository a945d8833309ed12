//go:build unix

package command

import (
	"fmt"
	"net"
	"strings"
	"testing"
)

// The kernel accepts the listener's connections, but nobody reads from them. Doctor must time out
// and report the server as broken.
func TestDoctorGivesUpOnASilentServer(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	defer l.Close()
	h := newHost(t, "", "AWS_ACCESS_KEY_ID=id", "AWS_SECRET_ACCESS_KEY="+testSecret)
	h.writeFile("kubeconfig", fmt.Sprintf("{current-context: a, contexts: [{name: a, context: {cluster: a}}], clusters: [{name: a, cluster: {server: 'http://%s'}}]}", l.Addr()))
	var all []*dmutexProcess
	for _, url := range []string{"postgres://u@HOST/app", "mysql://u@HOST/app", "etcd://HOST", "s3://bucket?endpoint=http://HOST", "kubernetes://locks?kubeconfig=kubeconfig"} {
		all = append(all, h.start("doctor", "--backend", strings.Replace(url, "HOST", l.Addr().String(), 1)))
	}
	for _, p := range all {
		wantMatch(t, p.wantExit(69, ""), `^\S+ +BROKEN +can't be used: no answer within 5s.*\n$`)
	}
}
