/*
 * Two clients, each with its own list of three nodes. README.md maps each step to the code.
 *
 * exclusion.pml shows that a common node keeps two holds apart, so this model only checks that their
 * majorities have one. It needs no state for the nodes that are in one list alone.
 */

#ifndef SHARED
#define SHARED 2  /* the nodes that are in both lists: one or two */
#endif
#define TTL  1  /* in ticks; it is MaxTTL too */
#define LIFE 2  /* of a list's record */
#define PARK 3

/* Times are the ticks that are left. */
typedef Node {
	byte life[2];    /* of each client's list */
	byte parked[2];  /* of the record of its parks */
	bit first        /* the client whose list is older here, if both are on record */
}

/* A set of shared nodes has a bit for each. */
typedef Client {
	bool asking;    /* a registration is running */
	bool writes;    /* it does not only read */
	byte answered;  /* the nodes that have answered it */
	byte has;       /* those of them that have the other list */
	bool sawOlder;  /* one of them has it as the older one */
	bool sawPark;

	byte recorded;  /* how long a majority has the record */
	byte seenOn;    /* the nodes that have had the other list; none unless that is older */
	bool parked;    /* the other list may have parks */

	byte valid;     /* of the hold; 0 if there is none */
	bool parks;     /* the hold is parked */
	byte votes      /* the shared nodes in its majority */
}

Node node[SHARED];
Client client[2];
byte i;  /* for loops; zero between steps */

bool exclusion = true, noHoldBesideOlderList = true;

/* A process stands for one client and one shared node, or for one client and one set of them. */
#define c     (_pid % 2)
#define n     (_pid / 2 % SHARED)
#define set   (_pid / 2 % (1 << SHARED))
#define me    client[c]
#define rival client[1 - c]
#define here  node[n]

#define ALL ((1 << SHARED) - 1)
#define SIZE(s) (((s) & 1) + ((s) >> 1))
#define IS_MAJORITY(s) (SIZE(s) + 3 - SHARED >= 2)
#define PUT(s, test) s = ((test) -> s | 1 << n : s & ~(1 << n))
#define COUNT_DOWN(x) x = (x -> x - 1 : 0)
#define STEP(when, action) :: d_step { (when) -> action; i = 0 }
#define CHECK(property, holds) property = (holds); assert(property)

/*
 * Lists can notice each other only through a node that answers both. Any link may fail once both are
 * on record, and the younger has seen the older on half of its nodes. Parks rely on all shared nodes.
 */
#define KNOWS_OLDER(who) (SIZE(who.seenOn) == 2)
#if defined(NO_WITNESS)
#define HEARD_ENOUGH true
#elif defined(PARKS)
#define HEARD_ENOUGH (me.answered == ALL)
#else
#define HEARD_ENOUGH (me.answered & 1 || me.recorded && (KNOWS_OLDER(me) || KNOWS_OLDER(rival) && !me.sawOlder))
#endif

#ifdef ANY_MAJORITY
#define COUNTS(s) true
#else
#define COUNTS(s) (!me.seenOn || SIZE(s) >= 2)
#endif

/* A client that knows of parks waits for all shared nodes, of which one refuses a parked key. */
#define MEETS_PARK (me.parked && rival.parks)

#ifdef OUTLASTS_RECORD
#define TERM LIFE
#else
#define TERM TTL
#endif

#ifdef ONE_NODE_ENDS_IT
#define HAS_ENDED (me.seenOn & me.answered)
#else
#define HAS_ENDED ((me.seenOn & me.answered) == me.seenOn)
#endif

inline beginRegistration(write) {
	me.asking = true; me.writes = write
}

/* A request may arrive although its reply is lost. A list that knows no older one may stay the oldest. */
inline arrive(staysOldest) {
	if
	:: here.life[c] == 0 -> here.first = (here.life[1 - c] && !(staysOldest && me.recorded && !me.seenOn) -> 1 - c : c)
	:: else
	fi;
	here.life[c] = LIFE
}

inline answer() {
	if
	:: me.writes -> arrive(true)
	:: else
	fi;
	PUT(me.answered, true);
	PUT(me.has, here.life[1 - c]);
	me.sawOlder = me.sawOlder || here.life[1 - c] && (here.life[c] == 0 || here.first != c);
	me.sawPark = me.sawPark || here.parked[1 - c]
}

inline judge() {
	if
	:: me.sawOlder -> me.seenOn = me.seenOn | me.has
	:: !me.sawOlder && HAS_ENDED -> me.seenOn = 0
	:: else
	fi
}

inline forget(k) {
	client[k].asking = false; client[k].writes = false; client[k].answered = 0; client[k].has = 0;
	client[k].sawOlder = false; client[k].sawPark = false
}

inline endRegistration() {
	judge();
	me.parked = me.sawPark;
	me.recorded = (me.writes -> LIFE : 0);
	forget(c)
}

inline hold(term) {
	me.valid = term; me.votes = set; me.parks = term == PARK;
	CHECK(exclusion, !rival.valid || me.votes & rival.votes);
#ifdef CHECK_PROGRESS
	CHECK(noHoldBesideOlderList, !me.seenOn)
#endif
}

inline park() {
	hold(PARK);
#ifndef PARK_UNRECORDED
	for (i : 0 .. SHARED - 1) {
		node[i].parked[c] = (set >> i & 1 -> PARK : node[i].parked[c])
	}
#endif
}

inline restart() {
	here.life[0] = 0; here.life[1] = 0; here.first = 0
}

/* A registration fails if it lasts into the next tick. */
inline tick() {
	for (i : 0 .. SHARED - 1) {
		COUNT_DOWN(node[i].life[0]); COUNT_DOWN(node[i].life[1]);
		COUNT_DOWN(node[i].parked[0]); COUNT_DOWN(node[i].parked[1]);
		node[i].first = node[i].life[0] && node[i].life[1] && node[i].first
	}
	for (i : 0 .. 1) {
		forget(i);
		COUNT_DOWN(client[i].recorded); COUNT_DOWN(client[i].valid);
		client[i].votes = (client[i].valid -> client[i].votes : 0);
		client[i].parks = client[i].parks && client[i].valid
	}
}

active [4 * SHARED] proctype majority() {
	do
	STEP(IS_MAJORITY(set) && COUNTS(set) && !MEETS_PARK && me.recorded >= TTL, hold(TERM))
#ifdef PARKS
	STEP(c == 0 && IS_MAJORITY(set) && COUNTS(set) && me.valid && me.valid <= TTL && me.recorded, park())
#endif
	od
}

active [2 * SHARED] proctype link() {
	do
	STEP(me.asking && !(me.answered >> n & 1), answer())
	STEP(me.writes, arrive(false))
#ifdef RESTARTS
	STEP(c == 0, restart())
#endif
	od
}

active [2] proctype process() {
	do
	STEP(!me.asking, beginRegistration(true))
#ifndef PARKS  /* which has too many states otherwise */
	STEP(!me.asking, beginRegistration(false))
#endif
	STEP(me.asking && IS_MAJORITY(me.answered) && HEARD_ENOUGH, endRegistration())
	STEP(c == 0, tick())
	od
}
