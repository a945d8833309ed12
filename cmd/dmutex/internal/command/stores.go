package command

import (
	"context"

	"github.com/urfave/cli/v3"
)

// storesCommand defines dmutex stores, which only prints help about the stores. It is a command so
// that it appears in the help and the manual page.
func storesCommand() *cli.Command {
	return &cli.Command{
		Name:        "stores",
		Usage:       "explain the URL of each store, and config files",
		UsageText:   "dmutex stores",
		Description: storesHelp,
		Action: func(_ context.Context, c *cli.Command) error {
			printHelp(c.Root().Writer, "", c)
			return nil
		},
	}
}

// Each paragraph is one line, which the help wraps.
const storesHelp = `In a URL, write / ? # % and @ in a name or password as %XX. In a shell, put a URL with ? or & in quotes. A password in the URL comes first, then that of dmutex, then the store's own variable, which the command inherits. Passwords are for Redis, PostgreSQL, MySQL and etcd, and certificates for S3 too. With a certificate, TLS is required. Certificate files are read again for each new connection.

redis://HOST, unix://PATH, redis+cluster://, redis+sentinel://
Write rediss for TLS, which --cacert and --cert need. Several URLs make a quorum: see dmutex help declare-new.
After a restart or a failover, new locks pause until forgotten ones have expired. With one URL, ?quarantine=true&max_ttl=10s or replicas closes further gaps: see dmutex doctor.
   max_ttl          the longest --ttl, alike for all clients (default: 30s)
   quarantine=true  a new or restarted server waits for max_ttl + 2s
   replicas         how many confirm each lock; implies quarantine
   unguarded=true   no pause; a lock can get two holders

postgres://USER@HOST/DATABASE
The URL is that of psql. PGHOST, PGPASSWORD, PGSERVICE, libpq's other variables and ~/.pgpass supply what it leaves out. Of several hosts, as in postgres://a,b/app, dmutex uses the one that takes writes. A waiter opens a second connection, on which it is woken; behind PgBouncer it polls.
   table            NAME or SCHEMA.NAME (default: distmutex_locks)
   connect_timeout  seconds for each host (default for several: 1 to 2)
   sslmode          default: prefer, or verify-full with a certificate
Ignored: keepalives*, tcp_user_timeout, sslcompression, gsslib, gssdelegation, load_balance_hosts. Refused: gssencmode=require, sslcrl*, sslkeylogfile, requirepeer, requiressl, scram_*, oauth_*.

mysql://USER@HOST/DATABASE, or mariadb://
MYSQL_PWD, MYSQL_HOST, MYSQL_TCP_PORT and MYSQL_UNIX_PORT supply what it leaves out. my.cnf is not read.
   table     NAME or DATABASE.NAME (default: distmutex_locks)
   socket    the path of a Unix socket: mysql://user@/db?socket=PATH
   ssl-mode  DISABLED, PREFERRED (the default), REQUIRED, VERIFY_CA, or
             VERIFY_IDENTITY (the default with a certificate)
   allowCleartextPasswords=true  for PAM or a cloud's token; use TLS
   rejectReadOnly=true           connect anew after a failover

sqlite:PATH
For one machine. The first lock creates the file, in WAL mode, but not its folder. A relative path starts at the config file's folder, or else at the working directory. The only parameter is table.

kubernetes://NAMESPACE
dmutex finds the cluster as kubectl does, and reads a kubeconfig's authority again every five minutes. An exec plugin can't read standard input. In a namespace that does not exist, status says free.
   kubeconfig  the file to use
   context     without it, kubectl config use-context moves the locks

etcd://USER@HOST,HOST,HOST/PREFIX, or etcds://
The default port is 2379, and the default prefix distmutex. The first slash is not part of the prefix: write etcd://HOST//locks for /locks. ETCDCTL_ENDPOINTS, _USER, _PASSWORD, _CACERT, _CERT, _KEY and _INSECURE_SKIP_TLS_VERIFY supply what nothing else does. A login without an answer can delay dmutex for 5s beyond -w.
   clock-tokens=false  keeps tokens small; all clients need it

s3://BUCKET/PREFIX
The bucket must exist. Credentials come from the AWS SDK's chain, and AWS_CA_BUNDLE works as --cacert does. End a credential_process that reads standard input with </dev/null. After a host has died, run -n gets its lock up to 4s later than --ttl says.
   region      default: AWS_REGION or the profile's; us-east-1 with endpoint
   profile     default: AWS_PROFILE
   endpoint    default: AWS_ENDPOINT_URL_S3, AWS_ENDPOINT_URL, the profile's
   path-style  default: true with an endpoint
   sse         AES256, aws:kms or aws:kms:dsse, with sse-kms-key-id

file:///PATH, or --local for ~/.local/state/dmutex
Write a space as %20. To share the folder between users, create it writable for them: new files get the same rights.

A config file has lines NAME = VALUE, with the names backend, password, password-file, cacert, cert, key and move-to. Values may be in quotes, and have no escapes or variables. A # after a space begins a comment, and export DMUTEX_BACKEND=URL works too. Relative paths start at the file's folder.

A flag comes first, then the file of --config, then the variable, then ~/.config/dmutex.conf or /etc/dmutex.conf; ~ is the home folder in /etc/passwd. A file is read only if the URLs come from it, so its password never goes to other servers.

The file must belong to you or root, and nobody else may write to it. If it has a password, only you and its group may read it, unless it is on a read-only mount on Linux, as the secrets of Kubernetes and Docker are. A password-file may have any mode.`
