package redistest

import (
	"context"

	goredis "github.com/redis/go-redis/v9"
	"github.com/redis/go-redis/v9/auth"
)

const loginUser, loginPassword = "app", "hush"

// Logins adds a user to s, and returns options for each way in which go-redis can log in as that
// user, by the name of the way's field.
func (s *Server) Logins() map[string]*goredis.Options {
	s.tb.Helper()
	err := s.Look().Do(context.Background(), "ACL", "SETUSER", loginUser, "on", ">"+loginPassword, "~*", "&*", "+@all").Err()
	if err != nil {
		s.tb.Fatal(err)
	}
	return map[string]*goredis.Options{
		"Password":            {Addr: s.Addr, Username: loginUser, Password: loginPassword},
		"CredentialsProvider": {Addr: s.Addr, CredentialsProvider: func() (string, string) { return loginUser, loginPassword }},
		"CredentialsProviderContext": {Addr: s.Addr, CredentialsProviderContext: func(context.Context) (string, string, error) {
			return loginUser, loginPassword, nil
		}},
		"StreamingCredentialsProvider": {Addr: s.Addr, StreamingCredentialsProvider: constantStream{}},
	}
}

// constantStream provides credentials that never change.
type constantStream struct{}

func (constantStream) Subscribe(auth.CredentialsListener) (auth.Credentials, auth.UnsubscribeFunc, error) {
	return auth.NewBasicCredentials(loginUser, loginPassword), func() error { return nil }, nil
}
