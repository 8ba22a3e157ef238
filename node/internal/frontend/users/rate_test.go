package users

import (
	"testing"
	"testing/synctest"
	"time"
)

// emptied returns a Rate of 10 a second without a token.
func emptied(t *testing.T) *Rate {
	r := newRate(10)
	for i := range 10 {
		if taken, more := r.Take(); !taken || more != (i < 9) {
			t.Fatalf("token %d: taken %t, more %t", i, taken, more)
		}
	}
	return r
}

func TestWaitersWhoLeaveCostNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, began := emptied(t), time.Now()
		var places []*Place
		for p := r.Join(time.Second); p != nil; p = r.Join(time.Second) {
			places = append(places, p)
		}
		if len(places) != 10 {
			t.Fatalf("%d places are within a second", len(places))
		}
		for _, i := range []int{3, 0, 8, 1, 2, 4, 5, 6, 7} {
			places[i].Leave()
		}
		for !places[9].Take() {
			places[9].Sleep(time.Hour)
		}
		if took := time.Since(began).Round(time.Millisecond); took != 100*time.Millisecond {
			t.Errorf("the last waiter got its token after %v", took)
		}
	})
}

func TestNobodyOvertakesAWaiter(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := emptied(t)
		first, second := r.Join(time.Second), r.Join(time.Second)
		time.Sleep(time.Second)
		if taken, _ := r.Take(); taken || second.Take() || !first.Take() {
			t.Error("the first waiter was overtaken")
		}
	})
}

func TestDebtIsBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := emptied(t)
		r.Join(time.Second)
		for range 1000 {
			r.Borrow(time.Second)
		}
		if debt := r.Debt().Round(time.Millisecond); debt != 900*time.Millisecond {
			t.Errorf("with one waiter, the debt is %v", debt)
		}
	})
}
