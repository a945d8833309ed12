package suite

import "time"

// storeChecks returns the cases that check a cas.Store itself. They run before the others, one at a
// time, and only if the backend is one of package cas.
func storeChecks() []check {
	return []check{
		// All other cases rely on the basic ones. The run ends with the first of those that fails.
		storeCheck("store/absent", 12, "Get of a key without a record returns no Version and no error.", runFirst, storeAbsent),
		storeCheck("store/newest", 1, "Get returns the newest record and the version that its Swap returned, to every client.", runFirst, storeNewest),
		storeCheck("store/create", 1, "Swap with the empty version returns ErrConflict if there is a record.", runFirst, storeCreate),
		storeCheck("store/replace", 1, "Swap returns ErrConflict if the record has another version.", runFirst, storeReplace),
		storeCheck("store/self-test", 1, "The backend's Check passes.", runFirst, storeSelfTest),

		storeCheck("store/atomic", 1, "Swap compares and writes in one atomic step, so only one of several with the same version succeeds.", 0, storeAtomic),
		storeCheck("store/versions", 1, "A key never has the same version twice, even after its record was deleted.", 0, storeVersions),
		storeCheck("store/keys", 15, "Each key of up to MaxKey bytes without NUL has a record of its own, even if it is not UTF-8.", 0, storeKeys),
		storeCheck("store/records", 15, "A record is any UTF-8 text of up to MaxRecord bytes, and comes back unchanged.", 0, storeRecords),
		storeCheck("store/foreign", 10, "An Entry names a foreign holder only if another protocol holds the key.", 0, storeForeign),

		storeCheck("store/clock-bounds", 2, "Earliest and Latest bound the store's clock during the call, even without a record, or are both always zero.", 0, storeClockBounds),
		storeCheck("store/clock-source", 2, "Earliest and Latest are read on the store in each call, and not from the client's clock.", needStoreClock|needHold|needSlow, storeClockSource),
		storeCheck("store/clock-moves", 2, "Earliest and Latest follow the store's clock when it is set.", needStoreClock|needMoveClock, storeClockMoves),

		storeCheck("store/entry-writes", 15, "SwapEntry writes any record at any key, with the store's time in it, if Get could have returned the Entry.", needEntrySwapper|needStoreClock, storeEntryWrites),
		storeCheck("store/entry-refuses", 1, "SwapEntry returns ErrConflict if the record has another version or other data, or the store's clock is out of bounds.", needEntrySwapper|needStoreClock, storeEntryRefuses),

		storeCheck("store/context", 8, "The methods of a store return when their context ends, although the store does not answer.", needPause, storeContext),
		storeCheck("store/cancel", 8, "The methods of a store return when they are cancelled, long before their deadline.", needPause, storeCancel),
		storeCheck("store/own-reply", 1, "The reply to a call that has ended answers no later call.", needPause, storeOwnReply),
		storeCheck("store/unavailable", 12, "The error of a broken connection is one of package net, or is marked as ErrUnavailable.", needDisconnect, storeUnavailable),

		storeCheck("store/watch-wakes", 13, "Watch returns when the record is replaced by one that gives the waiter its turn.", needWatcher, storeWatchWakes),
		storeCheck("store/watch-context", 8, "Watch returns when its context ends.", needWatcher, storeWatchContext),

		storeCheck("store/delete", 10, "A Delete with the present version removes the record, may be repeated, and makes a Swap with that version fail.", needDeleter, storeDelete),
		storeCheck("store/delete-version", 1, "A Delete with another version leaves the record, and says so.", needDeleter, storeDeleteVersion),
		storeCheck("store/delete-atomic", 1, "A Delete compares and removes in one atomic step, so it never removes what a Swap has just written.", needDeleter, storeDeleteAtomic),
		storeCheck("store/delete-batch", 10, "DeleteBatch takes up to 1024 keys, removes those that still have their versions, and counts them.", needBatchDeleter, storeDeleteBatch),

		storeCheck("store/scan-prefix", 15, "Scan and Page return the records whose keys begin with the bytes of the prefix, and no others.", needScannerOrPager, storeScanPrefix),
		storeCheck("store/scan-entries", 2, "Scan and Page return the same record, version and clock as Get.", needScannerOrPager, storeScanEntries),
		storeCheck("store/scan-serial", 1, "Scan calls visit for one record at a time.", needScanner, storeScanSerial),
		storeCheck("store/scan-stops", 12, "Scan stops at the first error of visit, and returns it.", needScanner, storeScanStops),
		storeCheck("store/scan-reentrant", 8, "The visit function of a Scan may call the store.", needScanner, storeScanReentrant),
		storeCheck("store/scan-limit", 8, "Scan limits its own requests, so it returns although the store does not answer.", needScanner|needPause, storeScanLimit),
		storeCheck("store/page-owned", 1, "With Owned, Page leaves out only the records of free keys.", needPager, storePageOwned),

		storeCheck("store/model", 1, "In random sequences of calls, the contract allows every answer, and no answer changes later.", runWithinAllowance, storeModel),
		storeCheck("store/busy-get", 1, "While others write, Get returns all of one record with its version, and never an older one than was confirmed.", runWithinAllowance, storeBusyGet),
		storeCheck("store/busy-scan", 1, "While others replace records, Scan and Page return each of them whole and with its version.", needScannerOrPager|runWithinAllowance, storeBusyScan),
		storeCheck("store/many-writes", 1, "Each of thousands of writes to one key takes effect, and has a version of its own.", runWithinAllowance, storeManyWrites),

		// This one is last, since its records slow down the scans of a store that can't delete
		// them.
		storeCheck("store/scan-all", 10, "Scan and Page reach every record however many there are, while those before are deleted, and another client can use a cursor.", needScannerOrPager, storeScanAll),
	}
}

// storeCheck returns a case that checks a cas.Store.
func storeCheck(id string, law int, rule string, n needs, run func(*storeTrial)) check {
	return check{id, law, rule, n | needCASStore, func(t *trial) {
		s := &storeTrial{trial: t, mine: storeOf(unrecorded(t.b)), other: storeOf(unrecorded(t.peer))}
		if s.other == nil {
			t.harnessFailed("Harness.New returned a backend of package cas, but Peer did not")
		}
		s.token = max(time.Now().UnixMicro(), s.mustGet(s.mine, t.key).Latest.UnixMicro())
		s.reached = true
		run(s)
	}}
}
