package redis

import (
	_ "embed"
	"strings"
	"time"

	goredis "github.com/redis/go-redis/v9"
)

var (
	//go:embed lua/holder.lua
	holderLua string
	//go:embed lua/acquire.lua
	acquireLua string
	//go:embed lua/renew.lua
	renewLua string
	//go:embed lua/release.lua
	releaseLua string
	//go:embed lua/wait.lua
	waitLua string
	//go:embed lua/bury.lua
	buryLua string
	//go:embed lua/free.lua
	freeLua string
	//go:embed lua/line.lua
	lineLua string
	//go:embed lua/stand.lua
	standLua string
	//go:embed lua/pass.lua
	passLua string
	//go:embed lua/before.lua
	beforeLua string
	//go:embed lua/queue.lua
	queueLua string
	//go:embed lua/yield.lua
	yieldLua string
	//go:embed lua/known.lua
	knownLua string
	//go:embed lua/inspect.lua
	inspectLua string
	//go:embed lua/describe.lua
	describeLua string
	//go:embed lua/revoke.lua
	revokeLua string
	//go:embed lua/transfer.lua
	transferLua string

	acquireScript = newScript(acquireAnswers, acquireLua)
	renewScript   = newScript(statusAnswers, holderLua, renewLua)
	releaseScript = newScript(statusAnswers, holderLua, buryLua, releaseLua)
	waitScript    = newScript(answers{yes: "", gone: "l"}, holderLua, waitLua)
	standScript   = newScript(answers{yes: "tc", gone: "lpac", otherwise: ""}, holderLua, lineLua, standLua)
	passScript    = newScript(statusAnswers, holderLua, freeLua, buryLua, lineLua, passLua)
	queueScript   = newScript(answers{yes: "", gone: "lp"}, holderLua, beforeLua, queueLua)
	yieldScript   = newScript(statusAnswers, holderLua, buryLua, beforeLua, yieldLua)

	inspectScript  = newScript(answers{gone: "p", otherwise: "ptls", unknown: "ptls"}, holderLua, knownLua, inspectLua)
	describeScript = newScript(statusAnswers, holderLua, describeLua)
	transferScript = newScript(answers{yes: "t", gone: ""}, holderLua, buryLua, transferLua)
	revokeScript   = newScript(answers{gone: "", otherwise: "l"}, holderLua, buryLua, knownLua, revokeLua)
)

// script is a script with the form of its replies.
type script struct {
	text, hash string
	answers    answers
}

func newScript(a answers, parts ...string) script {
	text := strings.Join(parts, "")
	return script{text, goredis.NewScript(text).Hash(), a}
}

// counterLife is how long a token counter outlives the last lease of its key.
// Once it has gone, the clocks of the servers keep tokens increasing, as long
// as they are not set back by this much less a quarter of MaxTTL.
const counterLife = 24 * time.Hour
