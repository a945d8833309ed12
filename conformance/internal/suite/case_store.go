package suite

import "time"

// storeChecks returns the cases that check a cas.Store itself. They run before the others, one at a
// time, and only if the backend is one of package cas.
func storeChecks() []check {
	return []check{
		// All other cases rely on the runFirst cases, so the run stops if a runFirst case fails.
		storeCheck("store/absent", lawErrors, "Get of a key without a record returns no Version and no error.", runFirst, storeAbsent),
		storeCheck("store/newest", lawExclusion, "Get returns the newest record and the version that its Swap returned, to every client.", runFirst, storeNewest),
		storeCheck("store/create", lawExclusion, "Swap with the empty version returns ErrConflict if there is a record.", runFirst, storeCreate),
		storeCheck("store/replace", lawExclusion, "Swap returns ErrConflict if the record has another version.", runFirst, storeReplace),
		storeCheck("store/self-test", lawExclusion, "The backend's Check passes.", runFirst, storeSelfTest),

		storeCheck("store/atomic", lawExclusion, "Swap compares and writes in one atomic step, so only one of several with the same version succeeds.", needNothing, storeAtomic),
		storeCheck("store/versions", lawExclusion, "Swap returns the version of its own write, and a key never has the same version twice, even after its record was deleted.", needNothing, storeVersions),
		storeCheck("store/outlives", lawExclusion, "A record stays when the client that wrote it has ended.", needPeer, storeOutlives),
		storeCheck("store/keys", lawInput, "Each key of up to MaxKey bytes without NUL has a record of its own, even if it is not UTF-8.", needNothing, storeKeys),
		storeCheck("store/records", lawInput, "A record is any UTF-8 text of up to MaxRecord bytes, and comes back unchanged.", needNothing, storeRecords),
		storeCheck("store/foreign", lawNoOrphans, "An Entry names a foreign holder only if another protocol holds the key.", needNothing, storeForeign),

		storeCheck("store/clock-bounds", lawValidity, "Earliest and Latest bound the store's clock during the call, even without a record, or are both always zero.", needNothing, storeClockBounds),
		storeCheck("store/clock-source", lawValidity, "Earliest and Latest are read on the store in each call, and not from the client's clock.", needStoreClock|needHold|needSlow, storeClockSource),
		storeCheck("store/clock-moves", lawValidity, "Earliest and Latest follow the store's clock when it is set.", needStoreClock|needMoveClock, storeClockMoves),

		storeCheck("store/entry-writes", lawInput, "SwapEntry writes any record at any key, with the store's time in it, if Get could have returned the Entry.", needEntrySwapper|needStoreClock, storeEntryWrites),
		storeCheck("store/entry-refuses", lawExclusion, "SwapEntry returns ErrConflict if the record has another version or other data, or the store's clock is out of bounds.", needEntrySwapper|needStoreClock, storeEntryRefuses),

		storeCheck("store/context", lawPromptCancel, "The methods of a store return when their context ends, although the store does not answer.", needPause, storeContext),
		storeCheck("store/cancel", lawPromptCancel, "The methods of a store return when they are cancelled, long before their deadline.", needPause, storeCancel),
		storeCheck("store/own-reply", lawExclusion, "The reply to a call that has ended answers no later call.", needPause, storeOwnReply),
		storeCheck("store/unavailable", lawErrors, "The error of a broken connection is one of package net, or is marked as ErrUnavailable.", needDisconnect, storeUnavailable),

		storeCheck("store/watch-wakes", lawWaking, "Watch returns when the record is replaced by one that gives the waiter its turn.", needWatcher, storeWatchWakes),
		storeCheck("store/watch-context", lawPromptCancel, "Watch returns when its context ends.", needWatcher, storeWatchContext),

		storeCheck("store/delete", lawNoOrphans, "A Delete with the present version removes the record, may be repeated, and makes a Swap with that version fail.", needDeleter, storeDelete),
		storeCheck("store/delete-version", lawExclusion, "A Delete with another version leaves the record, and says so.", needDeleter, storeDeleteVersion),
		storeCheck("store/delete-atomic", lawExclusion, "A Delete compares and removes in one atomic step, so it never removes what a Swap has just written.", needDeleter, storeDeleteAtomic),
		storeCheck("store/delete-batch", lawNoOrphans, "DeleteBatch takes up to 1024 keys, removes those that still have their versions, and counts them.", needBatchDeleter, storeDeleteBatch),

		storeCheck("store/scan-prefix", lawInput, "Scan and Page return the records whose keys begin with the bytes of the prefix, and no others.", needScannerOrPager, storeScanPrefix),
		storeCheck("store/scan-entries", lawValidity, "Scan and Page return the same record, version and clock as Get.", needScannerOrPager, storeScanEntries),
		storeCheck("store/scan-serial", lawExclusion, "Scan calls visit for one record at a time.", needScanner, storeScanSerial),
		storeCheck("store/scan-stops", lawErrors, "Scan stops at the first error of visit, and returns it.", needScanner, storeScanStops),
		storeCheck("store/scan-reentrant", lawPromptCancel, "The visit function of a Scan may call the store.", needScanner, storeScanReentrant),
		storeCheck("store/scan-limit", lawPromptCancel, "Scan limits its own requests, so it returns although the store does not answer.", needScanner|needPause, storeScanLimit),
		storeCheck("store/page-owned", lawExclusion, "With Owned, Page leaves out only the records of free keys.", needPager, storePageOwned),

		storeCheck("store/model", lawExclusion, "In random sequences of calls, the contract allows every answer, and no answer changes later.", runWithinAllowance, storeModel),
		storeCheck("store/busy-get", lawExclusion, "While others write, Get returns all of one record with its version, and never an older one than was confirmed.", runWithinAllowance, storeBusyGet),
		storeCheck("store/busy-scan", lawExclusion, "While others replace records, Scan and Page return each of them whole and with its version.", needScannerOrPager|runWithinAllowance, storeBusyScan),
		storeCheck("store/many-writes", lawExclusion, "Each of thousands of writes to one key takes effect, and has a version of its own.", runWithinAllowance, storeManyWrites),

		// This one is last, since its records slow down the scans of a store that can't delete
		// them.
		storeCheck("store/scan-all", lawNoOrphans, "Scan and Page reach every record however many there are, while those before are deleted, and another client can use a cursor.", needScannerOrPager, storeScanAll),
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
		s.storeHasAnswered = true
		run(s)
	}}
}
