package pubsub

// ReportGap calls the subscribers as a gap from the mesh does.
func (p *PubSub) ReportGap() {
	if report := (receiver{p}).Gap(); report != nil {
		report("")
	}
}
