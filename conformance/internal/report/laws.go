package report

// law is one of those that distmutex is built on. Each case is a part of
// one of them.
type law struct {
	name, text string

	// beyond says who keeps a law that no case can check.
	beyond string

	// feature is the optional feature without which a backend does not offer the law.
	feature string
}

// The features on which a whole law depends.
const (
	TokensFeature  = "tokens"
	ExpiryFeature  = "expiry"
	WaiterFeature  = "Waiter"
	ReadersFeature = "shared leases"
)

// PromptCancel is the law that a call breaks if it never returns.
const PromptCancel = 8

// laws are numbered from 1.
var laws = [...]law{
	{name: "exclusion", text: "No two holds of one key overlap, and different keys are different locks."},
	{name: "validity", text: "A lease lasts for its term, counted from before its request was sent."},
	{name: "ownership", text: "Only the holder renews or releases a lease, and no Renew brings one back."},
	{name: "repetition", text: "A call sent twice has the effect and the answer of one."},
	{name: "tokens", text: "Each hold has a larger token than all holds of the key before it.", feature: TokensFeature},
	{name: "loss in time", text: "A holder learns of a loss before its lease ends.", beyond: "package mutex keeps it, over any backend"},
	{name: "bounded renewal", text: "Nothing is renewed for ever, or after its end.", beyond: "package mutex keeps it, over any backend"},
	{name: "prompt cancel", text: "A call ends with its context, whatever the network does, and leaves nothing."},
	{name: "late release", text: "A Release whose context had ended can be repeated."},
	{name: "no orphans", text: "A key that nobody holds is free, at the latest when its term ends.", feature: ExpiryFeature},
	{name: "sick minority", text: "A minority of nodes, however sick, changes nothing."},
	{name: "errors", text: "Held, lost, unreachable, cancelled and invalid are different answers."},
	{name: "waking", text: "Every waiter gets its turn, and a wake-up is only a hint.", feature: WaiterFeature},
	{name: "endings", text: "What a client starts ends with the client."},
	{name: "input", text: "Good input is taken as it is, and bad input refused before anything is sent."},
	{name: "sharing", text: "Readers hold a key together, each for its own term, and keep no writer out for ever.", feature: ReadersFeature},
	{name: "no idle lock", text: "A lock for which a live caller waits is free only briefly.", beyond: measuredOnly},
	{name: "turns", text: "Where waiters have an order, every process gets its turn.", beyond: measuredOnly},
	{name: "holders first", text: "Waiters and new locks cost a process none that it holds, and waiting is cheap.", beyond: measuredOnly},
}

const measuredOnly = "it depends on sessions too; with Harness.Progress the report has figures, but no verdict"

// LawName returns the name of the law with a number.
func LawName(number int) string { return laws[number-1].name }
