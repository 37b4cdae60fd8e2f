package wire

// Type identifies a frame's message. Zero is invalid; numbers are never reused.
type Type uint8

// The message types.
const (
	TypeStatusMessage Type = 1
	TypePrepare       Type = 2
	TypePromise       Type = 3
	TypeJoin          Type = 4
	TypeJoined        Type = 5
	TypeAppend        Type = 6
	TypeAck           Type = 7
	TypeRequest       Type = 8
	TypeHeartbeat     Type = 9
	TypeHeartbeatAck  Type = 10
	TypeReadIndex     Type = 11
	TypeReadIndexOK   Type = 12
	TypeForward       Type = 13
	TypeRefuse        Type = 14
	TypeStateUpdate   Type = 15
	TypeStateAck      Type = 16
	TypeHandover      Type = 17
	TypeHandoverReady Type = 18
	TypeTakeOver      Type = 19
	TypeQuery         Type = 20
	TypeHashQuery     Type = 21
	TypeExtentData    Type = 22
	TypeLeaving       Type = 23
	TypeFetch         Type = 24
	TypeFetched       Type = 25
	TypeSizeQuery     Type = 26
	TypeSizeAnswer    Type = 27
	TypeDisk          Type = 28
	TypeZeroes        Type = 29
	TypeIdle          Type = 30
	TypeAsk           Type = 31
	TypeAnswer        Type = 32
	TypeClients       Type = 33
	TypeAllowance     Type = 35
	TypeQuiet         Type = 36
	TypeBeat          Type = 37
	TypeQuiesce       Type = 38
	TypeBlockQuery    Type = 39
	TypeHung          Type = 40
	TypePassOn        Type = 41
	TypePassed        Type = 42
	TypeDetour        Type = 43
	TypeMissed        Type = 44
	TypeJammed        Type = 45
	TypePacked        Type = 46
	TypeQueued        Type = 47
	TypeWaiting       Type = 48

	// typePiece is the type of a frame that holds a part of another frame, and no message.
	typePiece Type = 255
)

func (*StatusMessage) messageType() Type { return TypeStatusMessage }
func (*Prepare) messageType() Type       { return TypePrepare }
func (*Promise) messageType() Type       { return TypePromise }
func (*Join) messageType() Type          { return TypeJoin }
func (*Joined) messageType() Type        { return TypeJoined }
func (*Append) messageType() Type        { return TypeAppend }
func (*Ack) messageType() Type           { return TypeAck }
func (*Request) messageType() Type       { return TypeRequest }
func (*Heartbeat) messageType() Type     { return TypeHeartbeat }
func (*HeartbeatAck) messageType() Type  { return TypeHeartbeatAck }
func (*ReadIndex) messageType() Type     { return TypeReadIndex }
func (*ReadIndexOK) messageType() Type   { return TypeReadIndexOK }
func (*Forward) messageType() Type       { return TypeForward }
func (*Refuse) messageType() Type        { return TypeRefuse }
func (*StateUpdate) messageType() Type   { return TypeStateUpdate }
func (*StateAck) messageType() Type      { return TypeStateAck }
func (*Handover) messageType() Type      { return TypeHandover }
func (*HandoverReady) messageType() Type { return TypeHandoverReady }
func (*TakeOver) messageType() Type      { return TypeTakeOver }
func (*Query) messageType() Type         { return TypeQuery }
func (*HashQuery) messageType() Type     { return TypeHashQuery }
func (*ExtentData) messageType() Type    { return TypeExtentData }
func (*Leaving) messageType() Type       { return TypeLeaving }
func (*Fetch) messageType() Type         { return TypeFetch }
func (*Fetched) messageType() Type       { return TypeFetched }
func (*SizeQuery) messageType() Type     { return TypeSizeQuery }
func (*SizeAnswer) messageType() Type    { return TypeSizeAnswer }
func (*Disk) messageType() Type          { return TypeDisk }
func (*Zeroes) messageType() Type        { return TypeZeroes }
func (*Idle) messageType() Type          { return TypeIdle }
func (*Ask) messageType() Type           { return TypeAsk }
func (*Answer) messageType() Type        { return TypeAnswer }
func (*Clients) messageType() Type       { return TypeClients }
func (*Allowance) messageType() Type     { return TypeAllowance }
func (*Quiet) messageType() Type         { return TypeQuiet }
func (*Beat) messageType() Type          { return TypeBeat }
func (*Quiesce) messageType() Type       { return TypeQuiesce }
func (*BlockQuery) messageType() Type    { return TypeBlockQuery }
func (*Hung) messageType() Type          { return TypeHung }
func (*PassOn) messageType() Type        { return TypePassOn }
func (*Passed) messageType() Type        { return TypePassed }
func (*Detour) messageType() Type        { return TypeDetour }
func (*Missed) messageType() Type        { return TypeMissed }
func (*Jammed) messageType() Type        { return TypeJammed }
func (*Packed) messageType() Type        { return TypePacked }
func (*Queued) messageType() Type        { return TypeQueued }
func (*Waiting) messageType() Type       { return TypeWaiting }
