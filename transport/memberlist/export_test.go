package memberlist

// A Transport is a node without a supervisor.
type Transport = swimTransport

// Listen starts a node without a supervisor.
func Listen(c Config) (*Transport, error) { return listen(c) }
