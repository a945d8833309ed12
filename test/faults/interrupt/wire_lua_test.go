package interrupt

import (
	"bufio"
	"bytes"
	"crypto/sha1"
	"encoding/hex"
	"strconv"
	"strings"
	"sync"

	resp "github.com/alicebob/miniredis/v2/server"
	lua "github.com/yuin/gopher-lua"
)

// luaInterpreter runs scripts for all servers of all runs. Miniredis would start an interpreter and
// compile the script for each call, which takes far longer than the rest of a run. The wire's mutex
// is enough to guard the shared interpreter, since a process has only one wire at a time.
type luaInterpreter struct {
	vm      *lua.LState
	scripts sync.Map          // maps a script's hash to its *lua.LFunction
	texts   sync.Map          // maps a script's hash to its text
	hashes  map[string]string // maps a script's text to its hash
	server  *resp.Server      // the server on which the current script runs

	// The commands of a script are dispatched as if the client peer had sent them. Their replies
	// are then read from replies.
	peer    *resp.Peer
	replies *bufio.Reader
}

var interpreter = sync.OnceValue(func() *luaInterpreter {
	var buffer bytes.Buffer
	in := &luaInterpreter{vm: lua.NewState(), hashes: map[string]string{}, peer: resp.NewPeer(bufio.NewWriter(&buffer)), replies: bufio.NewReader(&buffer)}
	in.vm.SetGlobal("redis", in.vm.SetFuncs(in.vm.NewTable(), map[string]lua.LGFunction{
		"pcall": in.pcall,
		"sha1hex": func(l *lua.LState) int {
			l.Push(lua.LString(hashOf(l.ToString(1))))
			return 1
		},
	}))
	must(0, in.vm.DoString(`
function redis.error_reply(text) return {err = text} end
function redis.call(...)
  local reply = redis.pcall(...)
  if type(reply) == 'table' and reply.err then error(reply.err) end
  return reply
end`))
	return in
})

func hashOf(text string) string {
	sum := sha1.Sum([]byte(text))
	return hex.EncodeToString(sum[:])
}

func (in *luaInterpreter) knows(hash string) bool {
	_, ok := in.scripts.Load(hash)
	return ok
}

func (in *luaInterpreter) loadScript(text string) (hash string) {
	if in.hashes[text] == "" {
		in.hashes[text] = hashOf(text)
		in.texts.Store(in.hashes[text], text)
		in.scripts.Store(in.hashes[text], must(in.vm.LoadString(text)))
	}
	return in.hashes[text]
}

// serve handles a command that loads or runs a script, and returns true. For any other command it
// returns false.
func (in *luaInterpreter) serve(server *resp.Server, client *resp.Peer, command string, args []string) bool {
	switch {
	case command == "SCRIPT" && strings.EqualFold(args[0], "load"):
		client.WriteBulk(in.loadScript(args[1]))
	case command == "EVAL":
		writeLua(client, in.run(server, in.loadScript(args[0]), args[1:]))
	case command == "EVALSHA" && in.knows(args[0]):
		writeLua(client, in.run(server, args[0], args[1:]))
	default:
		return false
	}
	return true
}

// run returns the result of a script. args are the number of keys, the keys, and the other
// arguments. No script of ours may fail, so an error ends the process.
func (in *luaInterpreter) run(server *resp.Server, hash string, args []string) lua.LValue {
	firstArg := 1 + must(strconv.Atoi(args[0]))
	in.setList("KEYS", args[1:firstArg])
	in.setList("ARGV", args[firstArg:])
	in.server = server
	script, _ := in.scripts.Load(hash)
	must(0, in.vm.CallByParam(lua.P{Fn: script.(*lua.LFunction), NRet: 1, Protect: true}))
	defer in.vm.Pop(1)
	return in.vm.Get(-1)
}

func (in *luaInterpreter) setList(name string, words []string) {
	list := in.vm.CreateTable(len(words), 0)
	for _, word := range words {
		list.Append(lua.LString(word))
	}
	in.vm.SetGlobal(name, list)
}

// pcall is redis.pcall.
func (in *luaInterpreter) pcall(l *lua.LState) int {
	command := make([]string, l.GetTop())
	for i := range command {
		command[i] = l.ToString(i + 1)
	}
	in.peer.Ctx = nil // the old Ctx belongs to the previous server
	in.server.Dispatch(in.peer, command)
	in.peer.Flush()
	reply, err := resp.ParseReply(in.replies)
	if err != nil {
		l.Push(in.tableWithField("err", err.Error()))
	} else {
		l.Push(in.toLua(reply))
	}
	return 1
}

func (in *luaInterpreter) tableWithField(field, text string) lua.LValue {
	t := in.vm.CreateTable(0, 1)
	t.RawSetString(field, lua.LString(text))
	return t
}

// toLua converts the reply of a command as Redis does.
func (in *luaInterpreter) toLua(reply any) lua.LValue {
	switch reply := reply.(type) {
	case int:
		return lua.LNumber(reply)
	case string:
		return lua.LString(reply)
	case resp.Simple:
		return in.tableWithField("ok", string(reply))
	case []any:
		list := in.vm.CreateTable(len(reply), 0)
		for _, element := range reply {
			list.Append(in.toLua(element))
		}
		return list
	}
	return lua.LFalse
}

// writeLua converts the result of a script as Redis does.
func writeLua(client *resp.Peer, value lua.LValue) {
	switch value := value.(type) {
	case lua.LNumber:
		client.WriteInt(int(value))
	case lua.LString:
		client.WriteBulk(string(value))
	case *lua.LTable:
		if err := value.RawGetString("err"); err != lua.LNil {
			client.WriteError(err.String())
			return
		}
		if status := value.RawGetString("ok"); status != lua.LNil {
			client.WriteInline(status.String())
			return
		}
		n := 0
		for value.RawGetInt(n+1) != lua.LNil {
			n++
		}
		client.WriteLen(n)
		for i := range n {
			writeLua(client, value.RawGetInt(i+1))
		}
	default:
		if value == lua.LTrue {
			client.WriteInt(1)
		} else {
			client.WriteNull()
		}
	}
}
