package wire

import (
	"strings"
	"testing"

	"github.com/libcluster-go/cluster/internal/linkapi"
	"github.com/libcluster-go/cluster/transport"
)

// The vectors fix the layout of each payload. This file fixes what the numbers in a frame mean. Add a row for each new
// number, but never change a row, because nodes of different releases must agree.

func TestTypesAreFixed(t *testing.T) {
	for name, tt := range map[string]struct{ got, want Type }{
		"TypeProof":     {TypeProof, 1},
		"TypeAnswer":    {TypeAnswer, 2},
		"TypeHello":     {TypeHello, 3},
		"TypeWelcome":   {TypeWelcome, 4},
		"TypeRefuse":    {TypeRefuse, 5},
		"TypePing":      {TypePing, 8},
		"TypePong":      {TypePong, 9},
		"TypeClose":     {TypeClose, 10},
		"TypePeers":     {TypePeers, 11},
		"TypeChallenge": {TypeChallenge, 12},
		"TypeReproof":   {TypeReproof, 13},
		"TypeOpen":      {TypeOpen, 14},
		"TypeMessage":   {TypeMessage, 16},
		"TypeRequest":   {TypeRequest, 17},
		"TypeReply":     {TypeReply, 18},
		"TypeLarge":     {TypeLarge, 19},
		"TypePart":      {TypePart, 20},
		"TypeDigest":    {TypeDigest, 24},
		"TypeRecord":    {TypeRecord, 25},
		"TypeAck":       {TypeAck, 26},
		"TypeDrain":     {TypeDrain, 27},
		"TypeDrained":   {TypeDrained, 28},
		"TypeCredit":    {TypeCredit, 32},
		"TypeDebt":      {TypeDebt, 33},
		"TypeGrant":     {TypeGrant, 34},
		"TypeCancel":    {TypeCancel, 35},
		"TypeGap":       {TypeGap, 36},
		"TypeEnd":       {TypeEnd, 37},
		"TypeRelay":     {TypeRelay, 40},
		"TypeSync":      {TypeSync, 41},
		"TypeSynced":    {TypeSynced, 42},
		"TypeListed":    {TypeListed, 43},
		"TypeRenew":     {TypeRenew, 44},
		"TypeTombstone": {TypeTombstone, 45},
		"TypeReverse":   {TypeReverse, 46},
		"TypeNoReverse": {TypeNoReverse, 47},
		"TypeQuery":     {TypeQuery, 48},
		"TypeInterest":  {TypeInterest, 49},
		"TypeRefused":   {TypeRefused, 50},
		"TypeBackups":   {TypeBackups, 51},
	} {
		if !tt.want.Known() {
			t.Errorf("Known lacks %s, so a link would skip that frame", name)
		}
		if tt.got != tt.want {
			t.Errorf("%s is %d; earlier releases have %d", name, tt.got, tt.want)
		}
	}
}

func TestCodesAreFixed(t *testing.T) {
	for name, tt := range map[string]struct{ got, want RefusalCode }{
		"CodeNone":            {CodeNone, 0},
		"CodeProtocol":        {CodeProtocol, 1},
		"CodeCluster":         {CodeCluster, 2},
		"CodeSelf":            {CodeSelf, 3},
		"CodeAddressConflict": {CodeAddressConflict, 4},
		"CodeUnwanted":        {CodeUnwanted, 5},
		"CodeDuplicate":       {CodeDuplicate, 6},
		"CodeLeft":            {CodeLeft, 7},
		"CodeMalformed":       {CodeMalformed, 8},
		"CodeSilent":          {CodeSilent, 9},
		"CodeTLS":             {CodeTLS, 10},
		"CodeFull":            {CodeFull, 11},
		"CodeSecret":          {CodeSecret, 12},
		"CodeNoService":       {CodeNoService, 13},
		"CodeNoLink":          {CodeNoLink, 14},
		"CodeOtherInstance":   {CodeOtherInstance, 15},
		"CodeOverloaded":      {CodeOverloaded, 16},
		"CodeNoReverse":       {CodeNoReverse, 17},
	} {
		if tt.got != tt.want {
			t.Errorf("%s is %d; earlier releases have %d", name, tt.got, tt.want)
		}
	}
}

func TestStatusesAreFixed(t *testing.T) {
	for name, tt := range map[string]struct{ got, want Status }{
		"StatusOK":        {StatusOK, 0},
		"StatusError":     {StatusError, 1},
		"StatusNoHandler": {StatusNoHandler, 2},
		"StatusPanicked":  {StatusPanicked, 4},
		"StatusTooLarge":  {StatusTooLarge, 5},
	} {
		if tt.got != tt.want {
			t.Errorf("%s is %d; earlier releases have %d", name, tt.got, tt.want)
		}
	}
}

func TestStagesAreFixed(t *testing.T) {
	for name, tt := range map[string]struct{ got, want linkapi.Stage }{
		"Offering":  {linkapi.Offering, 0},
		"Candidate": {linkapi.Candidate, 1},
		"Claiming":  {linkapi.Claiming, 2},
		"Running":   {linkapi.Running, 3},
	} {
		if tt.got != tt.want {
			t.Errorf("%s is %d; earlier releases have %d", name, tt.got, tt.want)
		}
	}
}

// Even a higher limit breaks the protocol, because an earlier release ends a link that exceeds its own limit.
func TestVersionAndLimitsAreFixed(t *testing.T) {
	for name, tt := range map[string]struct{ got, want int }{
		"Version":      {Version, 1},
		"MaxSecrets":   {MaxSecrets, 16},
		"MaxAddrs":     {MaxAddrs, 16},
		"MaxSubject":   {MaxSubject, 255},
		"MaxText":      {MaxText, 1 << 10},
		"MaxMeta":      {MaxMeta, 16 << 10},
		"MaxCluster":   {MaxCluster, 255},
		"MaxRecord":    {MaxRecord, 192 << 10},
		"MaxHello":     {MaxHello, 208 << 10},
		"MaxWhole":     {MaxWhole, 65 << 10},
		"MaxFrame":     {MaxFrame, 512 << 10},
		"MaxHeader":    {MaxHeader, 8 << 10},
		"MaxHead":      {MaxHead, 8467},
		"MaxData":      {MaxData, 16 << 20},
		"MaxReason":    {MaxReason, 32},
		"MaxIdentity":  {MaxIdentity, 512},
		"MaxRoles":     {MaxRoles, 16},
		"MaxRole":      {MaxRole, 64},
		"MaxOffers":    {MaxOffers, 1024},
		"MaxOfferName": {MaxOfferName, 128},
		"MaxCredit":    {MaxCredit, 512 << 20},
		"MaxRequests":  {MaxRequests, 1 << 20},
		"MaxDepth":     {MaxDepth, 3},
	} {
		if tt.got != tt.want {
			t.Errorf("%s is %d; earlier releases have %d", name, tt.got, tt.want)
		}
	}
}

// The sender and the receiver each compute the cost. If they disagree, credit leaks until the sender stalls.
func TestCostsAreFixed(t *testing.T) {
	limits, m := Limits{MaxRequests: 1000}, Message{Subject: "s", Header: "\x01k\x00\x01v", Data: []byte("data")}
	for name, tt := range map[string]struct{ got, want int }{
		"a message":       {limits.Cost(Key{}, m.Size()), 5 + 4 + 64},
		"a small request": {limits.Cost(Key{Request: true}, m.Size()), 67_108},
		"a large request": {limits.Cost(Key{Request: true}, 100_000), 100_000},
		"all requests":    {limits.RequestWindow(), 67_108_000},
	} {
		if tt.got != tt.want {
			t.Errorf("the credit for %s is %d; earlier releases count %d", name, tt.got, tt.want)
		}
	}
}

func TestStatesAndReasonsAreFixed(t *testing.T) {
	for want, r := range map[string]Record{
		"\x00\x07joining":        {State: transport.NotReady, Reason: transport.Joining},
		"\x00\x09held_back":      {State: transport.NotReady, Reason: transport.HeldBack},
		"\x00\x07removed":        {State: transport.NotReady, Reason: transport.Removed},
		"\x00\x0ehalf_connected": {State: transport.NotReady, Reason: transport.HalfConnected},
		"\x01\x00":               {State: transport.Ready},
		"\x02\x00":               {State: transport.Stopping},
	} {
		if got := string(r.Encode()[8:]); !strings.HasPrefix(got, want) {
			t.Errorf("after its revision, the record has %q; earlier releases begin with %q", got, want)
		}
	}
}

// Package keyed sends the text of an instance, and the order says which of two nodes is the decider.
func TestTextAndOrderOfInstancesAreFixed(t *testing.T) {
	id := Instance{0: 0x0a, 15: 0xff}
	if got, want := id.String(), "0a0000000000000000000000000000ff"; got != want {
		t.Errorf("got %s; earlier releases write %s", got, want)
	}
	if greater := (Instance{0: 0x80}); !id.Less(greater) {
		t.Errorf("%s isn't less than %s", id, greater)
	}
}
