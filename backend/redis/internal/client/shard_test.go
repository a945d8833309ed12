package client

import (
	"fmt"
	"testing"
)

func TestShardPeersAreTheOtherNodesOfOneShard(t *testing.T) {
	const (
		others = "b 10.0.0.2:1@2,two slave a 0 0 1 connected\n" + // never dialled
			"c ::1:3@4 master - 0 0 1 connected\n" +
			"d 10.0.0.4:1@2,four master - 0 0 1 connected 9-99\n" + // never dialled
			"e 10.0.0.5:1@2,five slave d 0 0 1 connected\n" + // never dialled
			"f 10.0.0.6:1@2,six slave,fail a 0 0 1 connected\n" + // never dialled
			"g :0@0 master,noaddr - 0 0 1 disconnected\n"
		primary = "a 10.0.0.1:1@2 myself,master - 0 0 1 connected 0-8\n" // never dialled
		replica = "a 10.0.0.1:1@2 myself,slave d 0 0 1 connected\n"      // never dialled
	)
	for _, c := range []struct{ own, addr, want string }{
		{primary, "10.0.0.1:1", "[10.0.0.2:1 [::1]:3]"},            // never dialled
		{primary, "one:1", "[two:1 [::1]:3]"},                      // never dialled
		{replica, "10.0.0.1:1", "[[::1]:3 10.0.0.4:1 10.0.0.5:1]"}, // never dialled
	} {
		if got := fmt.Sprint(shardPeers(others+c.own, c.addr)); got != c.want {
			t.Errorf("%q at %s: got %s, want %s", c.own, c.addr, got, c.want)
		}
	}
}
