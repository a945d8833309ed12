package suite

import (
	"strconv"

	"github.com/distmutex/distmutex/backend/cas"
)

func storeDelete(t *storeTrial) {
	for _, r := range t.removers(t.mine) {
		key := t.key + r.name
		old, neighbour := t.mustCreate(key), t.mustCreate(key+"'")
		for _, when := range []string{"with the present version", "of a record that is gone"} {
			t.wantNil(r.name+" "+when, errorOf(r.remove(key, old.Version)))
			t.wantEntry("after "+r.name+" "+when, key, cas.Entry{})
		}
		t.wantEntry("after "+r.name+" of another key", key+"'", neighbour)
		t.wantConflict("with the version of a deleted record", key, old.Version, cas.Entry{})
	}
}

func storeDeleteVersion(t *storeTrial) {
	for _, r := range t.removers(t.mine) {
		key := t.key + r.name
		old := t.mustCreate(key)
		present := t.mustPut(t.other, key, old, t.newRecord(""))
		claimed, err := r.remove(key, old.Version)
		t.wantEntry("after "+r.name+" with a version that is out of date", key, present)
		if claimed || err != nil {
			t.Fatalf("%s with a version that is out of date: error %v, removal reported: %v; want cas.ErrConflict of Delete, and 0 of DeleteBatch", r.name, err, claimed)
		}
	}
}

func storeDeleteAtomic(t *storeTrial) {
	for _, r := range t.removers(t.mine) {
		for round := range 20 {
			key := t.key + r.name + strconv.Itoa(round)
			old, written := t.mustCreate(key), cas.Entry{Data: t.newRecord("")}
			var err error
			t.runConcurrently(2, func(i int, _ cas.Store) {
				if i == round%2 {
					_, _ = r.remove(key, old.Version)
				} else {
					written.Version, err = t.swap(t.other, key, old.Version, written.Data)
				}
			})
			if err == nil {
				t.wantEntry("after a Swap that succeeded beside a "+r.name+" with the same version", key, written)
			}
		}
	}
}

func storeDeleteBatch(t *storeTrial) {
	const size, every = 1024, 100
	versions, want, removed := make(map[string]string), make(map[string]cas.Entry), 0
	gone := t.mustCreate(t.key)
	t.mustPut(t.mine, t.key, gone, t.newRecord(""))
	for i := range size {
		switch key := t.key + "\xff" + strconv.Itoa(i); i % every {
		case 0:
			versions[key], want[key] = t.mustCreate(key).Version, cas.Entry{}
			removed++
		case 1:
			old := t.mustCreate(key)
			versions[key], want[key] = old.Version, t.mustPut(t.mine, key, old, t.newRecord(""))
		default: // pretend that another sweep has removed the record
			versions[key] = gone.Version
		}
	}
	deleted, repeated, err := t.deleteBatch(t.mine.(cas.BatchDeleter), versions)
	if err != nil || deleted != removed && !repeated {
		t.timingFatalf("DeleteBatch of %d keys, of which %d have their versions: %d and %v", size, removed, deleted, err)
	}
	for key, e := range want {
		t.wantEntry("after DeleteBatch", key, e)
	}
}
