/*
 * The tokens of one key on a guarded quorum of three nodes, with two clients. A hold ends as soon as it
 * has its token: exclusion.pml covers the rest of it. README.md maps each step to the code.
 *
 * Tokens are stored relative to the servers' clock, so time needs no bound. NOW is that clock, 1 is any
 * token that is long past, and 0 is none.
 */

#ifndef ATTEMPTS
#define ATTEMPTS 3  /* of both clients together */
#endif
#ifndef RESTARTS
#define RESTARTS 1
#endif
#define TTL 2  /* in ticks; it is MaxTTL too */
#ifndef QUARANTINE
#define QUARANTINE TTL
#endif

#define TICK  8                 /* tokens in a tick */
#define REACH (TTL * TICK / 4)  /* how far a node follows a client's clock */
#define NOW   (2 + (TTL - 1) * TICK + REACH)
#define FAR   (NOW + 2 * TTL * TICK)

/* The two extremes of a client's clock, as a node takes them. */
#if defined(NO_CLOCK)
#define SLOW 0
#define FAST 0
#elif defined(NO_CLAMP)
#define SLOW (NOW - REACH)
#define FAST FAR
#else
#define SLOW (NOW - REACH)
#define FAST (NOW + REACH)
#endif

/* Times are the ticks that are left. Arrays are by client. */
typedef Node {
	byte lease[2];
	byte counter;
	byte quarantine;
	byte vote[2]  /* the token of the last reply that counted */
}

typedef Client {
	byte valid;  /* of the attempt; 0 if there is none */
	bool reader;
	byte before  /* with EARLY_EXPIRY: top, when the attempt began */
}

#include "common.pml"

byte top;  /* the largest token of any hold */
int used;  /* with EARLY_EXPIRY: a bit for the token of each hold */
byte attempts, restarts;

bool tokensRise = true, tokensDiffer = true;

#ifdef FLOOR_IS_REPAIR
#define ADMITS (!here.quarantine || !me.reader)
#else
#define ADMITS (!here.quarantine)
#endif
#define GRANTS (me.valid && ADMITS && (!here.lease[1 - c] || me.reader && rival.reader))

/* The tokens of the other two nodes. */
#define LEFT  node[(n + 1) % 3].vote[c]
#define RIGHT node[(n + 2) % 3].vote[c]

/* An Acquire arrives. Only a new lease draws a token. */
inline grant(clock, floor, heard) {
	if
	:: here.lease[0] || here.lease[1]
	:: else -> here.counter = MAX(here.counter + 1, clock)
	fi;
	here.counter = MAX(here.counter, floor);
	here.lease[c] = TTL;
	printf("node %d: grants %d token %d, quarantine %d\n", n, c, here.counter, here.quarantine);
	here.vote[c] = (heard && !here.quarantine -> here.counter : here.vote[c])
}

/* A client can ignore a first reply anyway, so only the loss of a later one needs a step. */
#define ACQUIRE(when, floor) \
	STEP(GRANTS && when, grant(SLOW, floor, true)) \
	STEP(GRANTS && when && !here.lease[c], grant(FAST, floor, true)) \
	STEP(GRANTS && when && here.vote[c], grant(SLOW, floor, false)) \
	STEP(GRANTS && when && here.vote[c] && !here.lease[c], grant(FAST, floor, false))
#define RAISE(to) ACQUIRE(!me.reader && here.vote[c] && here.vote[c] < to, to)

inline finish(who) {
	printf("client %d: its attempt or hold is over\n", who);
	for (i : 0 .. 2) {
		node[i].lease[who] = 0;
		node[i].vote[who] = 0
	}
	client[who].valid = 0;
	client[who].reader = false;
	client[who].before = 0
}

inline hold(token) {
	printf("client %d: HOLDS token %d; the largest before was %d\n", c, token, top);
#ifdef EARLY_EXPIRY  /* holds overlap, so only those before the request have to be smaller */
	CHECK(tokensRise, token > me.before);
	CHECK(tokensDiffer, !(used & (1 << token)));
	used = used | (1 << token);
#else
	CHECK(tokensRise, me.reader || token > top);
#endif
	top = MAX(top, token);
	finish(c)
}

/* Whether another node's vote makes a majority for the token of this one. */
#if defined(NO_RAISE)
#define BACKS(other) (other && other <= here.vote[c])
#elif defined(LARGER_TOKEN_COUNTS)
#define BACKS(other) (other >= here.vote[c])
#elif defined(READER_TAKES_LARGEST)
#define BACKS(other) (other == here.vote[c] || me.reader && other)
#else
#define BACKS(other) (other == here.vote[c] || me.reader && other > here.vote[c])
#endif

inline expire() {
	printf("node %d: ends the lease of %d early\n", n, c);
	here.lease[c] = 0;
	restarts++
}

active [6] proctype link() {
	do
	ACQUIRE(true, 0)  /* or with a floor that is too low to matter */
#ifdef FLOOR
	ACQUIRE(!me.reader, FLOOR)
#endif
	RAISE(LEFT)
	RAISE(RIGHT)
	STEP(here.vote[c] && (BACKS(LEFT) || BACKS(RIGHT)), hold(here.vote[c]))
#ifdef EARLY_EXPIRY  /* in place of a restart: no quarantine follows, and the counter stays */
	STEP(here.lease[c] && restarts < RESTARTS, expire())
#endif
	od
}

inline begin(reads) {
	printf("client %d: is asking, reader %d\n", c, reads);
#ifdef EARLY_EXPIRY
	me.before = top;
#endif
	attempts++;
	me.reader = reads;
	me.valid = TTL
}

/* The clients are alike, so client 1 need only begin while client 0 is busy. */
#define MAY_BEGIN (!me.valid && attempts < ATTEMPTS && (c == 0 || rival.valid))

active [2] proctype caller() {
	do
	STEP(MAY_BEGIN, begin(false))
#ifdef READERS
	STEP(MAY_BEGIN, begin(true))
#endif
	STEP(me.valid, finish(c))
	od
}

inline restart() {
	printf("node %d: RESTARTS empty\n", n);
	restarts++;
	here.lease[0] = 0;
	here.lease[1] = 0;
	here.counter = 0;
	here.quarantine = QUARANTINE
}

/* A renewal or a repair by the last holder arrives. */
inline assertToken() {
	printf("node %d: learns of token %d\n", n, top);
	here.counter = top
}

active [3] proctype server() {
	do
#ifndef EARLY_EXPIRY
	STEP(restarts < RESTARTS, restart())
#endif
	STEP(here.counter < top && !here.lease[0] && !here.lease[1], assertToken())
	od
}

#ifdef NO_CLOCK
#define AGE(token) skip
#else
#define AGE(token) token = (token > TICK -> token - TICK : MIN(token, 1))
#endif

inline tick() {
	printf("TICK\n");
	AGE(top);
	for (i : 0 .. 2) {
		COUNT_DOWN(node[i].quarantine);
		AGE(node[i].counter);
		for (j : 0 .. 1) {
			COUNT_DOWN(node[i].lease[j]);
			AGE(node[i].vote[j])
		}
	}
	for (j : 0 .. 1) {
		if
		:: client[j].valid == 1 -> finish(j)
		:: else -> COUNT_DOWN(client[j].valid)
		fi
	}
}

active proctype timer() {
	do
	STEP(true, tick())
	od
}
