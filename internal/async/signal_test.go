package async

import "testing"

func TestRingWakesOnlyCurrentWaiters(t *testing.T) {
	var s Signal
	s.Broadcast() // nobody waits
	a, b := s.Wait(), s.Wait()
	s.Broadcast()
	<-a
	<-b
	select {
	case <-s.Wait():
		t.Error("Broadcast ended a wait that began later")
	default:
	}
}
