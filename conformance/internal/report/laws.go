package report

// law is one of the guarantees that distmutex is built on. Each case checks a part of one law.
type law struct {
	name, text string

	// whyNoCases is set if no case can check the law, and says what enforces it instead.
	whyNoCases string

	// feature names the optional feature that a backend needs for this law to apply.
	feature string

	// blindSpot describes a violation of the law that no harness can detect.
	blindSpot string
}

// The features on which a whole law depends.
const (
	TokensFeature  = "tokens"
	ExpiryFeature  = "expiry"
	WaiterFeature  = "Waiter"
	ReadersFeature = "shared leases"
)

const exclusionLaw = 1

// PromptCancel is the number of the law "a call must return when its context ends".
const PromptCancel = 8

// laws lists all laws in order. Law number n is laws[n-1].
var laws = [...]law{
	{name: "exclusion", text: "No two holds of one key overlap.", blindSpot: "expiry by a client's clock"},
	{name: "validity", text: "A lease lasts for its term, counted from its request."},
	{name: "ownership", text: "Only the holder renews or releases a lease."},
	{name: "repetition", text: "A call sent twice has the effect and the answer of one."},
	{name: "tokens", text: "Each hold has a larger token than the holds before it.", feature: TokensFeature},
	{name: "loss in time", text: "A holder learns of a loss before its lease ends.", whyNoCases: "package mutex keeps it, over any backend"},
	{name: "bounded renewal", text: "Nothing is renewed for ever, or after its end.", whyNoCases: "package mutex keeps it, over any backend"},
	{name: "prompt cancel", text: "A call ends with its context, and leaves nothing."},
	{name: "late release", text: "A Release whose context had ended can be repeated."},
	{name: "no orphans", text: "A key that nobody holds is free by the end of its term.", feature: ExpiryFeature},
	{name: "sick minority", text: "A sick minority changes no answer, though it can delay some calls, such as a split vote."},
	{name: "errors", text: "Held, lost, unreachable, cancelled and invalid differ."},
	{name: "waking", text: "A waiter gets the key after a Release or an expiry.", feature: WaiterFeature, blindSpot: "a waiter that hangs if the network loses its wake-up"},
	{name: "endings", text: "What a client starts ends with the client."},
	{name: "input", text: "Good input is taken as it is, and bad input is refused.", blindSpot: "bad input that only the store refuses"},
	{name: "sharing", text: "Readers share a key, and keep no writer out for ever.", feature: ReadersFeature},
	{name: "no idle lock", text: "A lock for which a live caller waits is free only briefly.", whyNoCases: measuredOnlyReason},
	{name: "turns", text: "Where waiters have an order, every process gets its turn.", whyNoCases: measuredOnlyReason},
	{name: "holders first", text: "Waiters and new locks cost a process none that it holds, and waiting is cheap.", whyNoCases: measuredOnlyReason},
}

// OnlyFoundBy maps a case's ID to a bug that only this case finds, usually by injecting a fault.
var OnlyFoundBy = map[string]string{
	"late/own-reply": "a late reply that answers the next call",
	"slow/repeat":    "a slow reply that shortens a lease",
	"crash/holds":    "a lease that a restart loses",
	"clock/back":     "a lease that ends when the store's clock is set back",
	"expiry/retaken": "a cleaner that frees a new holder",

	"disconnect/holds": "a lease that ends with its client's connection or session",
	"store/outlives":   "a record that ends with the client that wrote it",

	"late/grant":   "a term that counts from a late reply",
	"longest/term": "a store that ends long terms early",

	"expiry/calls": "a Release or Renew that reads the owner and then writes",
	"late/release": "a late request that hits the next holder",
	"forget/loss":  "a Renew that brings back a lease which the store has lost",

	"lost/acquire": "a retry after a lost reply that gives another answer",

	"crash/tokens":  "tokens that go back at a restart",
	"forget/tokens": "tokens that go back when data is lost",
	"clock/tokens":  "tokens that go back with the store's clock",

	"late/prompt": "a call that outlasts its context when the store is silent",

	"late/overtaken": "an Acquire that arrives after its Release and locks the key",
	"crash/client":   "a key left without an expiry by a client that dies",

	"minority/verbs": "a call that waits for a failed node",

	"lost/unavailable": "an outage that is not marked as ErrUnavailable",
	"denied/unmarked":  "a missing right that is marked as an outage",

	"endings/cut-off": "a goroutine that waits for ever for a reply",

	"share/lost": "a reader that stays after its grant was lost",
}

const measuredOnlyReason = "it depends on sessions too; with Harness.Progress the report has figures, but no verdict"

// LawName returns the name of the law that has the given number.
func LawName(number int) string { return laws[number-1].name }
