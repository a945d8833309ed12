/*
 * One key on a primary and its replicas, with two clients. README.md maps each step to the code.
 *
 * Any replica may be promoted at any moment, however stale it is, and the old primary goes on until it
 * is told to follow, or is elected again. Meanwhile it is frozen; with TWO_PRIMARIES, each request may reach
 * any primary. Attempts, promotions and restarts have no bound.
 */

#ifndef SERVERS
#define SERVERS 3  /* four at most */
#endif
#ifndef REPLICAS
#define REPLICAS 0  /* Options.Replicas */
#endif
#define TTL 2  /* in ticks; it is MaxTTL too */
#ifndef QUARANTINE
#define QUARANTINE TTL
#endif
#ifndef SKEW
#define SKEW 1  /* after so many ticks, every server's clock has passed a token */
#endif
#ifndef MIN_REPLICAS
#define MIN_REPLICAS 0  /* min-replicas-to-write */
#endif
#ifndef MAX_LAG
#define MAX_LAG 0  /* min-replicas-max-lag: for so long, a replica that has left still counts */
#endif

/* The owner of a lease. */
#define FREE     0
#define OWNER(k) ((k) + 1)  /* the current attempt or hold of client k */
#define ENDED    3          /* one that is over */

/* Times are the ticks that are left. At first, all servers follow server 0, which grants locks. */
typedef Server {
	byte leader;    /* whom it is told to follow; a primary has its own number */
	bool unlinked;  /* from its leader */
	byte owner;
	byte lease;
	bool unmet;     /* it is a new primary, whose quarantine has yet to begin */
	byte quarantine;
	byte lag        /* see MAX_LAG */
}

/* A set of servers has a bit for each. */
typedef Client {
	byte valid;      /* of the hold; 0 if there is none */
	bool waiting;    /* a primary has granted or renewed; the other fields describe that request */
	byte primary;
	byte term;       /* the validity that it would give */
	byte confirmed;  /* the set of replicas that WAIT counts */
	byte stored;     /* the set of servers whose counter has its token */
	bool rises       /* that token is above those of earlier holds */
}

Server server[SERVERS];
Client client[2];

byte newest;      /* the server that was promoted or elected last */
byte lastStored;  /* the set of servers whose counter has the last hold's token */
byte lastAhead;   /* the ticks until every clock has passed that token */
byte i, j;        /* for loops; zero between steps */

bool exclusion = true, tokensRise = true, noHoldAfterPromotion = true;

/* A process stands for one client and one server. */
#define c     (_pid % 2)
#define s     (_pid / 2)
#define me    client[c]
#define rival client[1 - c]
#define here  server[s]

#define BIT(k)              (1 << (k))
#define HAS(set, k)         ((set) >> (k) & 1)
#define SIZE(set)           (HAS(set, 0) + HAS(set, 1) + HAS(set, 2) + HAS(set, 3))
#define REMOVE(set, k)      set = set & ~BIT(k)
#define COPY(set, from, to) set = set & ~BIT(to) | HAS(set, from) << (to)
#define COUNT_DOWN(x)       x = (x -> x - 1 : 0)

#define IS_PRIMARY(k) (server[k].leader == k)
#define FOLLOWS(r, k) (r < SERVERS && r != k && server[r % SERVERS].leader == k && !server[r % SERVERS].unlinked)
#define LINKED(k)     (FOLLOWS(0, k) + FOLLOWS(1, k) + FOLLOWS(2, k) + FOLLOWS(3, k))
#define WRITABLE      (IS_PRIMARY(s) && AWAKE && (LINKED(s) >= MIN_REPLICAS || here.lag))
#define QUARANTINED   (here.unmet || here.quarantine)
#define IDLE          (!me.valid && !me.waiting)

#ifdef TWO_PRIMARIES
#define AWAKE true
#else
#define AWAKE (s == newest)
#endif

/* How many replicas have to confirm the client's request. */
#if defined(WAIT_IF_LINKED)
#define NEEDED (LINKED(s) -> REPLICAS : 0)
#elif defined(GRANTS_DONT_WAIT)
#define NEEDED (me.valid -> REPLICAS : 0)
#elif defined(RENEWALS_DONT_WAIT)
#define NEEDED (me.valid -> 0 : REPLICAS)
#else
#define NEEDED REPLICAS
#endif

/* Until the new primary has its replicas, the old one may have them, and still give terms. */
#ifdef BEGINS_WITHOUT_REPLICAS
#define MAY_BEGIN true
#else
#define MAY_BEGIN (LINKED(s) >= REPLICAS)
#endif

#ifdef HAND_OVER_COUNTS
#define GRANTS (here.owner == FREE && !QUARANTINED || here.owner == ENDED)
#else
#define GRANTS (here.owner == FREE && !QUARANTINED)
#endif

#ifdef GOES_BACK
#define MAY_LEAD(k) (k < SERVERS && IS_PRIMARY(k % SERVERS))
#else
#define MAY_LEAD(k) (k == newest)
#endif

/* CHECK asserts through a variable, so that Spin reports the property by its name. */
#define CHECK(property, holds) property = (holds); assert(property)

inline dropRequest(k) {
	client[k].waiting = false;
	client[k].primary = 0;
	client[k].term = 0;
	client[k].confirmed = 0;
	client[k].stored = 0;
	client[k].rises = false
}

/* An attempt or a hold ends. The client's next one has another owner. */
inline finish(k) {
	printf("client %d lets go\n", k);
	dropRequest(k);
	client[k].valid = 0;
	for (j : 0 .. SERVERS - 1) {
		server[j].owner = (server[j].owner == OWNER(k) -> ENDED : server[j].owner)
	}
}

inline writeLease() {
	here.owner = OWNER(c);
	here.lease = TTL;
	me.waiting = true;
	me.primary = s;
	me.term = TTL;
	me.confirmed = 0
}

/* A token is above both the server's counter and its clock. */
inline grant() {
	printf("server %d grants client %d\n", s, c);
	writeLease();
	me.stored = BIT(s);
	me.rises = HAS(lastStored, s) || !lastAhead
}

/* A quarantine does not stop renewals. */
inline renew() {
	printf("server %d renews client %d\n", s, c);
	writeLease()
}

/* The client relies on its grant or renewal. */
inline hold() {
	printf("client %d holds\n", c);
	CHECK(exclusion, !rival.valid);
#ifdef CHECK_RECOVERY
	CHECK(noHoldAfterPromotion, me.valid || s == 0);
#endif
#ifndef IGNORE_TOKENS
	if
	:: !me.valid ->
		CHECK(tokensRise, me.rises);
		lastStored = me.stored;
		lastAhead = SKEW
	:: else
	fi;
#endif
	me.valid = me.term;
	dropRequest(c)
}

inline release() {
	printf("server %d releases\n", s);
	here.owner = FREE;
	here.lease = 0
}

/* This may follow a restart at once, which stands for a server that is judged by its uptime. */
inline beginQuarantine() {
	printf("server %d begins its quarantine\n", s);
	here.unmet = false;
	here.quarantine = QUARANTINE
}

/* A replica connects or catches up, and confirms what it has. */
inline replicate() {
	printf("server %d catches up with server %d\n", s, here.leader);
	here.unlinked = false;
	here.owner = server[here.leader].owner;
	here.lease = server[here.leader].lease;
	COPY(lastStored, here.leader, s);
	for (i : 0 .. 1) {
		COPY(client[i].stored, here.leader, s);
		if
		:: client[i].waiting && client[i].primary == here.leader -> client[i].confirmed = client[i].confirmed | BIT(s)
		:: else
		fi
	}
	if
	:: LINKED(here.leader) >= MIN_REPLICAS -> server[here.leader].lag = MAX_LAG
	:: else
	fi
}

/* The connections of clients to server n end, and with them each WAIT. */
inline disconnectClients(n) {
	for (i : 0 .. 1) {
		if
		:: client[i].waiting && client[i].primary == n && client[i].valid -> dropRequest(i)
		:: client[i].waiting && client[i].primary == n && !client[i].valid -> finish(i)
		:: else
		fi
	}
}

/* A change of role, or a restart, ends all connections of server n. */
inline setLeader(n, next) {
	for (i : 0 .. SERVERS - 1) {
		server[i].unlinked = server[i].unlinked || server[i].leader == n
	}
	disconnectClients(n);
	server[n].leader = next;
	server[n].unlinked = !IS_PRIMARY(n);
	server[n].unmet = IS_PRIMARY(n);
	server[n].quarantine = 0;
	server[n].lag = 0
}

inline promote() {
	printf("server %d is promoted\n", s);
	setLeader(s, s);
#ifdef PROMOTION_UNNOTICED
	here.unmet = false;
#endif
	newest = s
}

/*
 * A replaced primary that was never told to follow keeps its replication ID, its data and its replicas.
 * Sentinels send it REPLICAOF NO ONE and CLIENT KILL in one transaction.
 */
inline electAgain() {
	printf("server %d is elected again\n", s);
#ifndef ELECTION_KEEPS_CLIENTS
	disconnectClients(s);
#endif
#ifndef ELECTION_UNNOTICED
	here.unmet = true;
	here.quarantine = 0;
#endif
	newest = s
}

inline follow(p) {
	printf("server %d is told to follow server %d\n", s, p);
	setLeader(s, p)
}

/* A server restarts in the role that it had, and without the last token. */
inline restart(restored) {
	printf("server %d restarts with owner %d\n", s, restored);
	here.owner = restored;
	here.lease = (restored == FREE -> 0 : TTL);
	setLeader(s, here.leader);
#if defined(RESTART_UNNOTICED)
	here.unmet = false;
#elif defined(ALWAYS_BY_UPTIME)
	here.quarantine = (here.unmet -> QUARANTINE : 0);
	here.unmet = false;
#endif
	REMOVE(lastStored, s);
	REMOVE(client[0].stored, s);
	REMOVE(client[1].stored, s)
}

inline tick() {
	printf("TICK\n");
	for (i : 0 .. SERVERS - 1) {
		COUNT_DOWN(server[i].lease);
		COUNT_DOWN(server[i].quarantine);
		COUNT_DOWN(server[i].lag);
		server[i].owner = (server[i].lease -> server[i].owner : FREE)
	}
	for (i : 0 .. 1) {
		if
		:: client[i].valid == 1 || !client[i].valid && client[i].term == 1 -> finish(i)
		:: else ->
			COUNT_DOWN(client[i].valid);
			COUNT_DOWN(client[i].term)
		fi
	}
	COUNT_DOWN(lastAhead);
	lastStored = (lastAhead -> lastStored : 0)
}

/* STEP is indivisible. Of the processes that share a server or a client, only the first takes its steps. */
#define STEP(when, action)        :: d_step { (when) -> action; i = 0; j = 0 }
#define SERVER_STEP(when, action) STEP(c == 0 && (when), action)
#define CLIENT_STEP(when, action) STEP(s == 0 && (when), action)
#define FOLLOW_STEP(p)            SERVER_STEP(MAY_LEAD(p) && s != p && here.leader != p, follow(p))

active [2 * SERVERS] proctype steps() {
	do
	STEP(WRITABLE && IDLE && GRANTS, grant())
#ifdef RIVAL_WITHOUT_QUARANTINE
	STEP(WRITABLE && IDLE && c == 1 && here.owner == FREE, grant())
#endif
	STEP(WRITABLE && me.valid && here.owner == OWNER(c), renew())
	STEP(me.waiting && me.primary == s && SIZE(me.confirmed) >= NEEDED, hold())
	CLIENT_STEP(!IDLE, finish(c))
	SERVER_STEP(WRITABLE && here.owner == ENDED, release())
	SERVER_STEP(WRITABLE && here.unmet && MAY_BEGIN, beginQuarantine())

	SERVER_STEP(!IS_PRIMARY(s) && IS_PRIMARY(here.leader), replicate())
	SERVER_STEP(!IS_PRIMARY(s), promote())
	SERVER_STEP(IS_PRIMARY(s) && s != newest, electAgain())
	FOLLOW_STEP(0)
	FOLLOW_STEP(1)
	FOLLOW_STEP(2)
	FOLLOW_STEP(3)
#ifndef NO_RESTARTS
	SERVER_STEP(true, restart(FREE))
#endif
#ifdef OLDER_FILES  /* it allows even leases that the server never had, so no counterexample uses it */
	SERVER_STEP(true, restart(ENDED))
	STEP(!IDLE, restart(OWNER(c)))
#endif
	STEP(_pid == 0, tick())
	od
}
