/*
 * What both models of the quorum share. It follows their definition of Node, whose fields have to be bytes.
 *
 * A model has a process for each link between a client and a node, for each client and for each node,
 * in that order. A process has no state of its own: it is a list of steps that may run at any moment.
 */

Node node[3];
Client client[2];

#define c     (_pid % 2)
#define n     (_pid % 3)
#define me    client[c]
#define rival client[1 - c]
#define here  node[n]

#define MAX(a, b) ((a) > (b) -> (a) : (b))
#define MIN(a, b) ((a) < (b) -> (a) : (b))
#define COUNT_DOWN(x) x = (x -> x - 1 : 0)

/* NODES(vote[c] == 1) is the number of nodes for which that is true. */
#define NODES(test) ((node[0].test) + (node[1].test) + (node[2].test))

byte i, j;  /* for loops; zero between steps */

/* Nodes are interchangeable, so sorting them merges up to six states. A trace leaves them in place. */
#ifdef TRACE
#define SORT skip
#else
c_decl {
	\#define ORDER(a, b) if (memcmp(&a, &b, sizeof a) > 0) { struct Node t = a; a = b; b = t; }
}
#define SORT c_code { ORDER(now.node[0], now.node[1]) ORDER(now.node[1], now.node[2]) ORDER(now.node[0], now.node[1]) }
#endif

/* STEP is indivisible. Within it, an "if" takes the first option that is true. */
#define STEP(when, action) :: d_step { (when) -> action; i = 0; j = 0; SORT }

/* CHECK asserts through a variable, so that Spin reports the property by its name. */
#define CHECK(property, holds) property = (holds); assert(property)
