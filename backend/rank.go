package backend

import (
	"strconv"
	"strings"
)

const rankPrefix = "distmutex-rank:"

// RankTicket returns a Ticket that lets a waiter that gives up rejoin the queue later at the same
// place. rank is a positive number of the backend's choice, such as a time of arrival. For any
// other number the ticket is empty.
//
// A [Waiter] may return this ticket with an error. The caller releases its lease as always, so a
// rank keeps nothing in the store. If the caller comes back soon, its next Wait has a new Owner and
// this ticket. No other call gets the ticket, and only the order of the waiters may depend on it.
func RankTicket(rank int64) string {
	if rank <= 0 {
		return ""
	}
	return rankPrefix + strconv.FormatInt(rank, 10)
}

// RankOf returns the rank in a ticket from [RankTicket], and zero for any other ticket.
func RankOf(ticket string) int64 {
	digits, ok := strings.CutPrefix(ticket, rankPrefix)
	if !ok {
		return 0
	}
	rank, err := strconv.ParseInt(digits, 10, 64)
	if err != nil {
		return 0
	}
	return max(rank, 0)
}
