package wire

import (
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/journal/record"
)

// The fields methods list each message's fields in their order on the wire. Both the encoder and the decoder run them.
// A new field in messages.go needs a line here and a word in the package comment; the tests fail until it has both.
// Before the first release, `go test -rewrite` then updates the golden files. After a release, the change needs a new
// protocol version.

func server(c *coder, s *roster.Server) {
	c.server("id", &s.ID)
	c.incarnation("incarnation", &s.Incarnation)
}

func (s *State) fields(c *coder) {
	c.epoch("state epoch", &s.Epoch)
	c.u64("state number", &s.Number)
	list(c, "members", &s.Members, MaxServers, 26, func(c *coder, m *roster.Member) {
		server(c, &m.Server)
		c.enum("role", (*uint8)(&m.Role), uint8(roster.Async))
		c.flag("votes", &m.Votes)
	})
	list(c, "in-sync", &s.InSync, MaxServers, 24, server)
	list(c, "forks", &s.Forks, roster.ForksMax, 56, func(c *coder, f *roster.Fork) {
		c.u64("fork", &f.ID)
		server(c, &f.Server)
		c.epoch("fork epoch", &f.Epoch)
		c.u64("fork number", &f.Number)
	})
	c.epoch("overruled", &s.Overruled)
	c.enum("on degraded", (*uint8)(&s.OnDegraded), uint8(roster.Majority))
	c.size("keep", &s.Keep)
	c.volume("uuid", &s.UUID)
	c.text("name", &s.Name, MaxName)
	c.size("size", &s.Size)
	var bits uint8
	if s.Shared {
		bits |= stateShared
	}
	if !s.Healing.IsZero() {
		bits |= stateHealing
	}
	if s.Settings != "" {
		bits |= stateSettings
	}
	c.enum("shared", &bits, stateShared|stateHealing|stateSettings)
	if !c.enc {
		s.Shared = bits&stateShared != 0
	}
	if bits&stateHealing != 0 {
		healing(c, &s.Healing)
	}
	if bits&stateSettings != 0 {
		c.text("settings", (*string)(&s.Settings), roster.SettingsMax)
		if s.Settings == "" {
			c.fail("settings", "are announced but empty")
		}
	}
}

// The bits of the last flag byte of an encoded State, which errors and golden files call "shared".
const (
	stateShared   = 1
	stateHealing  = 2 // a roster.Healing follows
	stateSettings = 4 // roster.Settings follow
)

func healing(c *coder, h *roster.Healing) {
	c.size("heal after", (*int64)(&h.HealAfter))
	c.text("tags", &h.Tags, MaxReason)
	c.text("apart", &h.Apart, MaxName)
	c.server("move from", &h.Move.From)
	c.server("move to", &h.Move.To)
	c.enum("move cause", (*uint8)(&h.Move.Cause), uint8(roster.Balance))
	list(c, "evicted", &h.Evicted, roster.EvictedMax, 8, func(c *coder, id *record.ServerID) { c.server("server", id) })
	if h.IsZero() {
		c.fail("healing", "is announced but empty")
	}
}

func (h *EpochStart) fields(c *coder) {
	c.epoch("history epoch", &h.Epoch)
	c.pos("history first", &h.First)
	c.flag("history forced", &h.Forced)
	c.flag("history loss", &h.Loss)
}

func (m *Memory) fields(c *coder) {
	c.server("remembered server", &m.Server)
	c.incarnation("remembered incarnation", &m.Incarnation)
	c.epoch("remembered epoch", &m.Epoch)
	c.pos("remembered durable", &m.Durable)
}

func (c *coder) epochs(v *[]EpochStart) {
	list(c, "history", v, MaxEpochs, 34, func(c *coder, h *EpochStart) { h.fields(c) })
}

func (c *coder) memory(v *[]Memory) {
	list(c, "memory", v, MaxServers, 56, func(c *coder, m *Memory) { m.fields(c) })
}

func (m *StatusMessage) fields(c *coder) {
	c.text("name", &m.Name, MaxName)
	c.volume("uuid", &m.UUID)
	c.incarnation("incarnation", &m.Incarnation)
	m.State.fields(c)
	c.epoch("promised", &m.Promised)
	c.epoch("following", &m.Following)
	c.epochs(&m.Epochs)
	c.pos("last", &m.Last)
	c.seq("first", &m.First)
	c.seq("checkpoint", &m.Checkpoint)
	c.seq("applied", &m.Applied)
	c.seq("committed", &m.Committed)
	c.enum("role", (*uint8)(&m.Role), uint8(RoleFailed))
	c.flag("resyncing", &m.Resyncing)
	c.flag("forgot", &m.Distrusted)
	c.flag("split brain", &m.SplitBrain)
	c.size("size", &m.Size)
	c.memory(&m.Memory)
	c.clock("free", &m.Free)
	list(c, "servers", &m.Servers, MaxServers, 8, func(c *coder, id *record.ServerID) { c.server("server", id) })
}

func (m *Prepare) fields(c *coder) {
	c.epoch("epoch", &m.Epoch)
	m.State.fields(c)
}

func (m *Promise) fields(c *coder) {
	c.epoch("epoch", &m.Epoch)
	c.flag("ok", &m.OK)
	c.reason("reason", &m.Reason)
	m.Greeting.fields(c)
}

func (m *Join) fields(c *coder) {
	c.epoch("epoch", &m.Epoch)
	m.State.fields(c)
	c.epochs(&m.Epochs)
	c.pos("match", &m.Match)
	c.flag("resync", &m.Resync)
	c.seq("last", &m.Last)
	c.seq("commit", &m.Commit)
	c.blob("table", &m.Table)
}

func (m *Joined) fields(c *coder) {
	c.epoch("epoch", &m.Epoch)
	c.flag("ok", &m.OK)
	c.reason("reason", &m.Reason)
	c.pos("last", &m.Last)
	c.flag("resync", &m.Resync)
}

func (m *Append) fields(c *coder) {
	c.epoch("epoch", &m.Epoch)
	c.seq("commit", &m.Commit)
	c.seq("floor", &m.Floor)
	c.records(&m.Records, record.DecodeNext)
}

func (m *Ack) fields(c *coder) {
	c.epoch("epoch", &m.Epoch)
	c.incarnation("incarnation", &m.Incarnation)
	c.pos("durable", &m.Durable)
	c.seq("applied", &m.Applied)
	c.clock("free", &m.Free)
	c.clock("image room", &m.Image.Bytes)
	c.seq("image at", &m.Image.At)
	c.flag("resyncing", &m.Resyncing)
}

func (m *Request) fields(c *coder) {
	c.epoch("epoch", &m.Epoch)
	c.seq("from", &m.From)
	c.seq("to", &m.To)
}

func (m *Heartbeat) fields(c *coder) {
	c.epoch("epoch", &m.Epoch)
	c.clock("sent at", &m.SentAt)
	c.seq("last", &m.Last)
	c.seq("commit", &m.Commit)
	c.seq("floor", &m.Floor)
}

func (m *HeartbeatAck) fields(c *coder) {
	m.Ack.fields(c)
	c.clock("sent at", &m.SentAt)
	c.flag("ok", &m.OK)
	c.clock("lease", &m.Lease)
}

func (m *ReadIndex) fields(c *coder) {
	c.epoch("epoch", &m.Epoch)
	c.u64("id", &m.ID)
}

func (m *ReadIndexOK) fields(c *coder) {
	c.epoch("epoch", &m.Epoch)
	c.u64("id", &m.ID)
	c.seq("commit", &m.Commit)
}

func (m *Forward) fields(c *coder) {
	c.epoch("epoch", &m.Epoch)
	c.u64("index", &m.Index)
	c.records(&m.Records, record.DecodeDraft)
}

func (m *Refuse) fields(c *coder) {
	c.epoch("epoch", &m.Epoch)
	c.u64("attachment", &m.Attachment)
	c.u64("operation", &m.Operation)
	c.enum("code", (*uint8)(&m.Code), uint8(CodeRange))
	c.reason("reason", &m.Reason)
}

func (m *StateUpdate) fields(c *coder) { m.State.fields(c) }

func (m *StateAck) fields(c *coder) {
	c.epoch("epoch", &m.Epoch)
	c.u64("number", &m.Number)
}

func (m *Handover) fields(c *coder) { c.epoch("epoch", &m.Epoch) }

func (m *HandoverReady) fields(c *coder) {
	c.epoch("epoch", &m.Epoch)
	c.flag("ok", &m.OK)
	c.reason("reason", &m.Reason)
	c.pos("last", &m.Last)
	m.State.fields(c)
}

func (m *TakeOver) fields(c *coder) { c.epoch("epoch", &m.Epoch) }

func (m *Query) fields(c *coder) { c.u64("id", &m.ID) }

func (m *HashQuery) fields(c *coder) {
	c.epoch("epoch", &m.Epoch)
	c.u64("id", &m.ID)
	c.size("offset", &m.Offset)
	c.size("block", &m.Block)
	c.size("length", &m.Length)
	list(c, "hashes", &m.Hashes, MaxHashes, 8, func(c *coder, h *uint64) { c.u64("hash", h) })
}

func (m *BlockQuery) fields(c *coder) {
	c.epoch("epoch", &m.Epoch)
	c.u64("id", &m.ID)
	list(c, "extents", &m.Extents, MaxChunks, 16, func(c *coder, x *record.Extent) {
		c.size("lo", &x.Lo)
		c.size("hi", &x.Hi)
	})
	list(c, "hashes", &m.Hashes, MaxHashes, 8, func(c *coder, h *uint64) { c.u64("hash", h) })
}

func (k *Chunk) fields(c *coder) {
	c.size("chunk offset", &k.Offset)
	c.size("chunk length", &k.Length)
	kind := 2 * uint8(k.Flaw)
	if k.Zero {
		kind++
	}
	c.enum("zero", &kind, 2*uint8(DefectUnchecked)+1)
	if !c.enc {
		k.Zero = kind%2 == 1
		k.Flaw = Defect(kind / 2)
	}
	c.enum("codec", (*uint8)(&k.Codec), uint8(record.CodecZstd))
	c.part("data", &k.Data)
}

func (m *ExtentData) fields(c *coder) {
	c.epoch("epoch", &m.Epoch)
	c.u64("id", &m.ID)
	c.size("offset", &m.Offset)
	c.size("length", &m.Length)
	c.seq("applied", &m.Applied)
	list(c, "chunks", &m.Chunks, MaxChunks, 22, func(c *coder, k *Chunk) { k.fields(c) })
}

func (m *Leaving) fields(c *coder) {
	c.reason("reason", &m.Reason)
	c.flag("failed", &m.Failed)
	c.flag("restart", &m.Restart)
	c.epoch("vow", &m.Vow)
}

func (m *Fetch) fields(c *coder) {
	c.seq("seq", &m.Seq)
}

func (m *Fetched) fields(c *coder) {
	c.seq("seq", &m.Seq)
	c.records(&m.Records, record.DecodeNext)
}

func (m *SizeQuery) fields(c *coder) {
	c.u64("id", &m.ID)
	c.size("size", &m.Size)
}

func (m *SizeAnswer) fields(c *coder) {
	c.u64("id", &m.ID)
	c.flag("ok", &m.OK)
	c.flag("force", &m.Force)
	c.reason("reason", &m.Reason)
}

func (m *Disk) fields(c *coder) {
	c.size("free", &m.Free)
	c.size("need", &m.Need)
	c.reason("path", &m.Path)
}

func (m *Zeroes) fields(c *coder) {
	c.epoch("epoch", &m.Epoch)
	c.seq("at", &m.At)
	list(c, "operations", &m.Operations, MaxRecords, 8, func(c *coder, o *uint64) { c.u64("operation", o) })
}

func (m *Idle) fields(c *coder) {
	c.epoch("epoch", &m.Epoch)
	c.u64("attachment", &m.Attachment)
	c.u64("operation", &m.Operation)
	c.seq("behind", &m.After)
}

func (m *Ask) fields(c *coder) {
	c.u64("id", &m.ID)
	c.text("method", &m.Method, MaxName)
	c.text("path", &m.Path, MaxReason)
	c.part("body", &m.Body)
}

func (m *Answer) fields(c *coder) {
	c.u64("id", &m.ID)
	c.u16("status", &m.Status)
	c.blob("body", &m.Body)
}

func (m *Clients) fields(c *coder) { c.blob("table", &m.Table) }

func (m *Allowance) fields(c *coder) {
	c.flag("granted", &m.Granted)
	c.u64("request-parts", &m.RequestParts)
	c.u64("bytes", &m.Bytes)
	c.u16("clients", &m.Clients)
	c.flag("lacks-requests", &m.LacksRequests)
	c.flag("lacks-bytes", &m.LacksBytes)
}

func (m *Quiet) fields(c *coder) {
	c.u32("writes", &m.Writes)
	c.u32("busy", &m.Busy)
}

func (m *Beat) fields(c *coder) { c.clock("every", &m.Every) }

func (m *Jammed) fields(c *coder) { c.clock("every", &m.Every) }

func (m *Hung) fields(c *coder) { c.clock("for", &m.For) }

func (m *Quiesce) fields(c *coder) {
	c.epoch("epoch", &m.Epoch)
	c.clock("offer", &m.Offer)
	c.seq("last", &m.Last)
}

func (m *PassOn) fields(c *coder) {
	list(c, "to", &m.To, MaxServers, 8, func(c *coder, id *record.ServerID) { c.server("server", id) })
	c.size("wait", &m.Wait)
	m.Append.fields(c)
}

func (m *Passed) fields(c *coder) {
	c.epoch("epoch", &m.Epoch)
	c.records(&m.Records, record.DecodeNext)
}

func (m *Detour) fields(c *coder) {
	c.epoch("epoch", &m.Epoch)
	c.seq("commit", &m.Commit)
	c.seq("floor", &m.Floor)
	c.server("via", &m.Via)
	c.seq("first", &m.First)
	c.pos("last", &m.Last)
	c.size("within", &m.Within)
}

func (m *Missed) fields(c *coder) {
	c.epoch("epoch", &m.Epoch)
	c.server("to", &m.To)
	c.seq("first", &m.First)
}

func (m *Packed) fields(c *coder) {
	c.u32("length", &m.Length)
	c.blob("data", &m.Data)
}

func (m *Queued) fields(c *coder) {
	c.enum("data", (*uint8)(&m.Data), uint8(DataCopy))
	c.seq("next", &m.Next)
}

func (m *Waiting) fields(c *coder) { c.epoch("epoch", &m.Epoch) }
