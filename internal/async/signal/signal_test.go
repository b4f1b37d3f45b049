package signal

import "testing"

func TestRingWakesOnlyCurrentWaiters(t *testing.T) {
	var s Signal
	s.Ring() // nobody waits
	a, b := s.Wait(), s.Wait()
	s.Ring()
	<-a
	<-b
	select {
	case <-s.Wait():
		t.Error("Ring ended a wait that began later")
	default:
	}
}
