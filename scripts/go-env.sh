# Settings that shorten compilation. scripts/test.sh and .ci/run source this file. The flags are in
# the environment so that every step, and every program that a test builds, shares compiled packages.

# This saves the compiler, the linters and the tests nearly a tenth of their time.
export GOGC=${GOGC:-400}

# go-redis has thousands of methods. Without inlining and debug information, it compiles in half of
# the time, and so do some packages that import it.
redis_flags="'-gcflags=github.com/redis/go-redis/v9=-l -dwarf=false'"
GOFLAGS=$(go env GOFLAGS)
[[ $GOFLAGS == *"$redis_flags"* ]] || GOFLAGS="$redis_flags $GOFLAGS"
export GOFLAGS
