// Package interrupt tests that every public call gives the right result wherever it is interrupted,
// and whichever of its requests is late or repeated. It has only tests.
//
// A row is a short program around one call. A run plays a row in virtual time, beside a contender,
// with faults. Two tests share the rows (calls_test.go) and the checks (checks_test.go):
//
//   - TestInterrupt plays the rows on nodes in memory. It records the steps of an undisturbed run:
//     the calls of the backend, the waits, and the caller's function. It then plays the row again
//     for each step and each fault of faults_test.go. A run is named
//     TestInterrupt/row/scenario/step/fault. Without the flag -all, only a few scenarios get
//     faults.
//   - TestSearch plays them on the stores of stores_test.go, with real Redis clients and our real
//     scripts. It adds the rows of sequences_test.go and adapters_test.go. It plays a row again for
//     each request and each mishap of wire_test.go, and for each moment at which a late request can
//     arrive. A cell is named TestSearch/store/row/scenario. The flag -faults says how many faults
//     a run may have.
//
// Every run checks that:
//
//   - nil means that the caller has all that it asked for, and that nobody else has it;
//   - a writer's token is above all earlier ones;
//   - nothing stays locked for more than a term once the backend answers again, except what
//     MinHold or Export was asked to keep;
//   - what MinHold or Export was asked to keep does stay locked;
//   - an error of package mutex names the right cause, and a call returns promptly when it is
//     cancelled;
//   - no goroutine is left.
//
// TestInterrupt also checks that calls for one owner never overlap. TestSearch also checks that no
// hold is lost, and that no key stays taken for half a term without a reason in accepted_test.go.
package interrupt
