/** Short programs that provoke a race which random ones rarely reach. The broker must show no difference in them. */
import { BROADCAST } from './search.ts'

export interface HardProgram {
  /** The difference that appears if the broker gets it wrong. */
  kind: string
  /** The mistake that would cause that. */
  cause: string
  program: string
}

/** With these thresholds, a message to three sessions is a broadcast that takes one slow commit for each session. */
const SLOW = 'diskMs=40 broadcastSessionsMax=2 broadcastSlice=1 ownSlicesMax=1'

export const HARD_PROGRAMS: HardProgram[] = [
  {
    kind: 'message without a subscription',
    cause: "a publish does not wait for its client's UNSUBSCRIBE",
    program: `
      a connect session=600
      a subscribe topic=t/a
      a unsubscribe topic=t/a wait=no
      a publish topic=t/a`,
  },
  {
    kind: 'duplicate',
    cause: 'the same, beside a shared subscription',
    program: `
      a connect session=600
      a subscribe topic=t/a,$share/g/t/a
      a unsubscribe topic=t/a wait=no
      a publish topic=t/a`,
  },
  {
    kind: 'wrong QoS or identifiers',
    cause: 'the same, beside an overlapping subscription',
    program: `
      a connect session=600
      a subscribe topic=t/a
      a subscribe topic=t/# qos=1
      a unsubscribe topic=t/# wait=no
      a publish topic=t/a qos=1`,
  },
  {
    kind: 'wrong RETAIN flag',
    cause: 'the same, with Retain As Published',
    program: `
      a connect session=600
      a subscribe topic=t/a
      a subscribe topic=t/# retainAsPublished
      a unsubscribe topic=t/# wait=no
      a publish topic=t/a retain empty`,
  },
  {
    kind: 'missing message of a publisher that has left',
    cause: "a takeover discards the publishes that wait behind a client's SUBSCRIBE",
    program: `
      cluster diskMs=40
      b subscribe topic=t/a
      a subscribe topic=t/b wait=no
      a publish topic=t/a
      a leave
      a connect`,
  },
  {
    kind: 'retained message that was replaced or not requested',
    cause: 'the same, with RETAIN',
    program: `
      cluster diskMs=40
      a publish topic=t/a qos=1 retain
      a subscribe topic=t/b wait=no
      a publish topic=t/a retain
      a leave
      a connect`,
  },
  {
    kind: 'missing message while filters change',
    cause: "a clean session's UNSUBSCRIBE takes effect before its earlier SUBSCRIBE",
    program: `
      cluster nodes=3
      b connect at=1
      a subscribe topic=t/# qos=1
      a subscribe topic=t/a qos=1 wait=no
      a unsubscribe topic=t/# wait=no
      b publish topic=t/a qos=1 count=4 ms=2`,
  },
  {
    kind: 'out of order across topics',
    cause: "a clean session's new subscriptions release their messages filter by filter",
    program: `
      cluster nodes=3
      a connect
      b publish topic=t/a qos=1 wait=self
      a subscribe topic=t/a wait=no
      a subscribe topic=t/b wait=no
      b publish topic=t/b qos=1 wait=self
      b publish topic=t/a qos=1 wait=self
      b publish topic=t/b qos=1`,
  },
  {
    kind: 'batch out of order',
    cause: 'the same, in a batch',
    program: `
      cluster diskMs=40
      a subscribe topic=t/a
      a subscribe topic=t/b wait=no
      http batch topic=t/b,t/a count=2`,
  },
  {
    kind: 'missing retained message',
    cause: 'a live message without RETAIN displaces the retained one',
    program: `
      a publish topic=t/a qos=1 retain
      a subscribe topic=t/a wait=no
      a publish topic=t/a`,
  },
  {
    kind: 'retained message after a later live one',
    cause: 'live messages on other topics do not wait for the retained ones',
    program: `
      a connect session=600
      a publish topic=t/a qos=1 retain
      a subscribe topic=t/+ qos=1 wait=no
      a publish topic=t/b`,
  },
  {
    kind: 'late retained message',
    cause: 'at QoS 0, it waits for a backlog that an estimated window holds back',
    program: `
      cluster firstWindowLimit=4 batchWindowLimit=4
      a connect session=600
      a subscribe topic=t/a qos=1
      a stop-acks
      b publish topic=t/b retain
      b publish topic=t/a qos=1 count=20
      a subscribe topic=t/b`,
  },
  {
    kind: 'late message at QoS 0',
    cause: 'the same, for a live message',
    program: `
      cluster firstWindowLimit=4 batchWindowLimit=4
      a connect session=600
      a subscribe topic=t/a qos=1
      a stop-acks
      b publish topic=t/a qos=1 count=20
      b publish topic=t/a`,
  },
  {
    kind: 'live message again as a retained one',
    cause: 'a resumed session starts over with the retained messages of an unfinished SUBSCRIBE',
    program: `
      cluster nodes=3
      a connect session=600 at=1
      a subscribe topic=t/a,t/b,t/c qos=1
      a publish topic=t/a retain wait=no
      a sleep ms=15
      a connect session=600`,
  },
  {
    kind: 'retained message after a later live one',
    cause: 'an unfinished SUBSCRIBE loses its place in the queue with its connection',
    program: `
      cluster nodes=3
      b publish topic=t/b qos=1 retain
      a connect session=600 at=2
      a subscribe topic=t/a qos=1
      a subscribe topic=t/b qos=1
      a leave how=reset
      b publish topic=t/a qos=1`,
  },
  {
    kind: 'missing retained message',
    cause: 'after a resume, a message that precedes the unfinished SUBSCRIBE displaces it',
    program: `
      b publish topic=t/a qos=1 retain
      a connect session=600 receiveMaximum=1
      a subscribe topic=t/a qos=1
      a sleep ms=200
      a stop-acks
      b publish topic=t/a qos=1 count=3
      a subscribe topic=t/a qos=1
      a leave how=reset`,
  },
  {
    kind: 'missing retained message',
    cause: 'a resumed session applies the No Local of a later SUBSCRIBE to an unfinished one',
    program: `
      cluster nodes=3 diskMs=40
      a connect session=600 at=2
      a publish topic=t/a qos=1 retain
      a subscribe topic=t/a qos=1 wait=no
      a subscribe topic=t/a noLocal qos=1
      a leave how=reset`,
  },
  {
    kind: 'missing retained message',
    cause: 'a SUBSCRIBE that asks for no retained messages confirms an unfinished one',
    program: `
      cluster nodes=3 diskMs=40
      a connect session=600 at=2
      a publish topic=t/a qos=1 retain
      a subscribe topic=t/a qos=1 wait=no
      a subscribe topic=t/a retainHandling=2 qos=1 id=2
      a leave how=reset`,
  },
  {
    kind: 'missing retained message',
    cause: 'the same, and it lowers the QoS to 0',
    program: `
      cluster nodes=3 diskMs=40
      a connect session=600 at=2
      a publish topic=t/a qos=1 retain
      a subscribe topic=t/a qos=1 wait=no
      a subscribe topic=t/a retainHandling=1
      a leave how=reset`,
  },
  {
    kind: 'missing retained message',
    cause: 'a SUBSCRIBE with No Local replaces one that waits for its read',
    program: `
      a publish topic=t/a,t/b qos=1 retain count=2
      a subscribe topic=t/b,t/a qos=1 wait=no
      a subscribe topic=t/a qos=1 noLocal`,
  },
  {
    kind: 'missing message under a queue limit',
    cause: 'the same, and the retained message displaces a queued one before it is skipped',
    program: `
      cluster nodes=3 workers=2
      tenant queueMessagesMax=4
      move t/old t/a
      away crowd topic=t/a qos=1
      operator drain
      b publish topic=t/old qos=1 retain count=4`,
  },
  {
    kind: 'missing message under a queue limit',
    cause: 'the checker overlooks the messages that are in flight on a later connection',
    program: `
      tenant queueMessagesMax=4
      a connect session=600
      a subscribe topic=t/a qos=1
      a leave
      a sleep ms=1500
      b publish topic=t/a qos=1 count=4
      a connect session=600 receiveMaximum=2 wait=no
      a stop-acks
      a sleep ms=200
      b publish topic=t/a qos=1`,
  },
  {
    kind: 'retained message again as a live one',
    cause: 'a retransmission at QoS 2 is routed again, and reaches a new subscriber that got it as retained',
    program: `
      cluster diskMs=40
      b connect session=600
      b publish topic=t/a qos=2 retain wait=no
      b sleep ms=40
      b leave how=reset
      b sleep ms=200
      a subscribe topic=t/a
      b connect session=600`,
  },
  {
    kind: 'retained message before an earlier live one',
    cause: 'the same, with two messages',
    program: `
      cluster diskMs=40
      b connect session=600
      b publish topic=t/a qos=2 retain count=2 wait=no
      b sleep ms=40
      b leave how=reset
      b sleep ms=200
      a subscribe topic=t/a
      b connect session=600`,
  },
  {
    kind: 'retained message after a newer one',
    cause: 'a retransmission at QoS 2 is retained again, in place of a later message',
    program: `
      cluster nodes=3 diskMs=40 clientRequestsMax=1
      a subscribe topic=t/a
      b connect session=600
      b stop-reads
      b publish topic=t/a qos=2 retain count=4
      b sleep ms=600
      b connect session=600
      a sleep ms=60
      a subscribe topic=t/a
      a subscribe topic=t/a
      a subscribe topic=t/a`,
  },
  {
    kind: 'the retained store disagrees on the order',
    cause: "a persistent session's QoS 2 message waits for its number, but keeps its earlier timestamp",
    program: `
      cluster diskMs=40
      c subscribe topic=t/a
      b connect
      a connect session=600
      a publish topic=t/a qos=2 retain wait=no
      b publish topic=t/a qos=2 retain`,
  },
  {
    kind: 'duplicate in a group',
    cause: "a publish does not wait for its client's UNSUBSCRIBE, so a member gets a copy besides the group's",
    program: `
      a connect session=600
      a subscribe topic=t/#
      b subscribe topic=$oshare/g/t/#
      a subscribe topic=$oshare/g/t/#
      a unsubscribe topic=t/# wait=no
      a publish topic=t/b
      c publish topic=t/b`,
  },
  {
    kind: 'will before an earlier message',
    cause: 'another process publishes the will, while QoS 0 messages are still in flight',
    program: `
      cluster nodes=3 workers=2 diskMs=1 clientMs=0.3
      a connect session=600
      a subscribe topic=t/#
      b connect at=4 will=t/a
      b publish topic=t/b count=20
      b ping
      b connect at=4`,
  },
  {
    kind: 'rate quota exceeded',
    cause: "a persistent session's QoS 2 messages are charged only after they have all been admitted",
    program: `
      tenant persistentFanoutBytesPerSecondMax=2000
      away crowd topic=t/a qos=1 count=3
      a connect session=600
      a publish topic=t/a qos=2 count=20 bytes=100`,
  },
  {
    kind: 'rate quota exceeded by a batch',
    cause: 'the same, for the heavy messages of a batch',
    program: `
      cluster lightWritesMax=2 surplusWritesMax=1
      tenant persistentFanoutBytesPerSecondMax=2000
      away crowd topic=t/a qos=1 count=3
      http batch topic=t/a qos=1 count=20 bytes=100`,
  },
  {
    kind: `rate quota exceeded by a batch${BROADCAST}`,
    cause: 'the same, for broadcasts',
    program: `
      cluster broadcastSessionsMax=2
      tenant persistentFanoutBytesPerSecondMax=2000
      away crowd topic=t/a qos=1 count=3
      http batch topic=t/a qos=1 count=20 bytes=100`,
  },
  {
    kind: `missing message while filters change${BROADCAST}`,
    cause: 'a broadcast skips the new subscription, and reaches the old one too late',
    program: `
      cluster ${SLOW}
      away crowd topic=t/# qos=1 count=6
      c connect session=600
      c subscribe topic=t/# qos=1
      b publish topic=t/a qos=1 wait=no
      c sleep ms=10
      c subscribe topic=t/a qos=1
      c unsubscribe topic=t/#`,
  },
  {
    kind: `missing message after a drain or restart${BROADCAST}`,
    cause: 'an orderly stop abandons the broadcasts that it has acknowledged',
    program: `
      cluster ${SLOW}
      tenant durability=none
      away crowd topic=t/a qos=1 count=12
      b publish topic=t/a qos=1 count=10
      operator restart`,
  },
  {
    kind: `missing message${BROADCAST}`,
    cause: "a retransmission at QoS 2 is acknowledged after a later message's number has reached the queue",
    program: `
      cluster nodes=3 ${SLOW}
      tenant durability=none
      away crowd topic=t/a qos=1 count=6
      a connect session=600
      a publish topic=t/a qos=2 count=20
      a connect session=600 at=1
      a publish topic=t/a qos=2`,
  },
  {
    kind: `batch out of order${BROADCAST}`,
    cause: 'a batch waits only for a broadcast on the same topic',
    program: `
      cluster broadcastSessionsMax=0
      a connect session=600
      a subscribe topic=t/#
      http batch topic=t/a,t/a,t/b count=3`,
  },
  {
    kind: `out of order on one topic${BROADCAST}`,
    cause: 'a small message joins the job of the large ones on its topic, but is written before their slices',
    program: `
      cluster diskMs=40 broadcastBytesMax=600 broadcastSlice=1 ownSlicesMax=1
      away crowd topic=t/a qos=1 count=3
      c connect
      b publish topic=t/a qos=1 bytes=300 count=2 wait=no
      c publish topic=t/a qos=1 bytes=300 wait=no
      c publish topic=t/a qos=1 wait=no
      b publish topic=t/a qos=1 wait=no
      b publish topic=t/a qos=1 bytes=300`,
  },
  {
    kind: `batch out of order${BROADCAST}`,
    cause: "a part joins another publisher's job on its topic, while an earlier part is in a job of its own",
    program: `
      cluster ${SLOW}
      away crowd topic=t/# qos=1 count=4
      c connect
      b publish topic=t/a,t/a,t/b qos=1 count=3 wait=no
      c publish topic=t/c qos=1
      c sleep ms=40
      c publish topic=t/b qos=1 wait=no
      c sleep ms=20
      http batch topic=t/a,t/b qos=1 count=2`,
  },
  {
    kind: `the retained store disagrees on the order${BROADCAST}`,
    cause: "a message on the same topic passes another publisher's broadcasts",
    program: `
      cluster nodes=3 ${SLOW}
      away crowd topic=t/a count=3
      c connect session=600
      c subscribe topic=t/a
      b publish topic=t/a retain count=20
      b ping
      a publish topic=t/a retain`,
  },
  {
    kind: `out of order on one topic${BROADCAST}`,
    cause: "a client's next connection on another node does not wait for its broadcasts",
    program: `
      cluster nodes=3 ${SLOW}
      away crowd topic=t/a qos=1 count=12
      b publish topic=t/a qos=1 count=8 wait=no
      b ping
      b connect at=1
      b publish topic=t/a qos=1`,
  },
  {
    kind: `will before an earlier message${BROADCAST}`,
    cause: "the same, for that connection's will",
    program: `
      cluster nodes=3 ${SLOW}
      away crowd topic=t/# qos=1 count=12
      b publish topic=t/a qos=1 count=8 wait=no
      b ping
      b connect at=1 will=t/b qos=1
      b leave how=reset`,
  },
  {
    kind: `delayed messages out of order${BROADCAST}`,
    cause: "a delayed message passes another publisher's, which waits behind a broadcast",
    program: `
      cluster ${SLOW}
      away crowd topic=t/a qos=1 count=6
      a publish topic=t/a qos=1 delay=1 count=10
      b publish topic=t/a qos=1 delay=1`,
  },
  {
    kind: `late response to a connect${BROADCAST}`,
    cause: "a CONNECT waits for the broadcasts of the client's previous connection",
    program: `
      cluster ${SLOW}
      away crowd topic=t/a qos=1 count=6
      b connect will=t/b
      b publish topic=t/a qos=1 count=20 wait=no
      b ping
      b connect`,
  },
  {
    kind: `late response to a ping${BROADCAST}`,
    cause: 'reads stay paused behind broadcasts',
    program: `
      cluster ${SLOW} clientRequestsMax=2
      tenant durability=none
      away crowd topic=t/a qos=1 count=6
      b publish topic=t/a qos=1 count=40 wait=no
      b unsubscribe topic=t/b wait=no
      b ping`,
  },
  {
    kind: `wrong QoS or identifiers${BROADCAST}`,
    cause: 'an UNSUBSCRIBE passes a waiting publish that it matches',
    program: `
      cluster ${SLOW}
      away crowd topic=t/a qos=1 count=6
      b subscribe topic=t/b qos=1
      b subscribe topic=t/+
      b publish topic=t/a,t/b,t/a qos=1 count=3 wait=no
      b unsubscribe topic=t/b wait=no
      b subscribe topic=t/c wait=no
      b publish topic=t/c,t/b qos=1 count=2`,
  },
  {
    kind: `message after its expiry${BROADCAST}`,
    cause: 'the time behind a broadcast does not count',
    program: `
      cluster ${SLOW}
      away crowd topic=t/a qos=1 count=12
      a subscribe topic=t/a qos=1
      b publish topic=t/a qos=1 expiry=1 count=12`,
  },
  {
    kind: `wrong expiry interval${BROADCAST}`,
    cause: 'the same, with a longer interval',
    program: `
      cluster ${SLOW}
      away crowd topic=t/a qos=1 count=12
      a subscribe topic=t/a qos=1
      b publish topic=t/a qos=1 expiry=60 count=12`,
  },
  {
    kind: `refused without a limit${BROADCAST}`,
    cause: 'a full queue also refuses the messages on other topics that wait behind a broadcast',
    program: `
      cluster broadcastSessionsMax=0
      tenant queueMessagesMax=2 queueDropPolicy=refuse
      away crowd topic=t/a qos=1
      b publish topic=t/a,t/b qos=1 count=10`,
  },
  {
    kind: `message that was refused${BROADCAST}`,
    cause:
      'a storage quota refuses a message that has waited behind a broadcast, after a clean subscriber has received it',
    program: `
      cluster broadcastSessionsMax=2 broadcastSlice=1
      tenant persistentSessionBytesMax=2000
      away crowd topic=t/a qos=1 count=12
      a connect session=600
      b subscribe topic=t/+
      a publish topic=t/b,t/a qos=1 count=20 wait=no
      a subscribe topic=t/#`,
  },
  {
    kind: 'no response to a publish',
    cause: "a closed connection's reads stay paused for a SUBSCRIBE that never ends",
    program: `
      cluster clientRequestsMax=1 filtersPerTurn=1 diskMs=40
      a connect session=600
      a subscribe topic=t/a,t/b,t/c/d wait=no
      a publish topic=t/a wait=no
      a sleep ms=10
      a leave wait=no
      a publish topic=t/a qos=1`,
  },
  {
    kind: 'message without a subscription',
    cause: 'a repeated UNSUBSCRIBE is acknowledged before the first has removed the route',
    program: `
      a connect session=600
      a subscribe topic=t/a
      b connect
      a unsubscribe topic=t/a wait=no
      a unsubscribe topic=t/a
      b publish topic=t/a count=4`,
  },
  {
    kind: 'batch out of order',
    cause: 'the parts that a session gets at one QoS change places while they pass those at another',
    program: `
      cluster diskMs=40
      a connect session=600
      a subscribe topic=t/a qos=1
      a subscribe topic=t/b
      http batch topic=t/a,t/b qos=1 count=4`,
  },
  {
    kind: `batch out of order${BROADCAST}`,
    cause: 'the same, in the slices of one walk',
    program: `
      cluster diskMs=40 broadcastSessionsMax=0
      a connect session=600
      a subscribe topic=t/a qos=1
      a subscribe topic=t/b
      http batch topic=t/a,t/b qos=1 count=6`,
  },
  {
    kind: 'message before it was due',
    cause: 'the time of its log entry is rounded down',
    program: `
      cluster diskMs=1 clientMs=0.3
      a subscribe topic=t/a
      b publish topic=t/a delay=1 count=20 ms=2`,
  },
  {
    kind: 'duplicate in a group',
    cause: 'a QoS 2 delivery is retransmitted at the lower QoS of a later SUBSCRIBE',
    program: `
      a connect session=600
      a subscribe topic=$share/g/t/a qos=2
      a stop-acks
      b publish topic=t/a qos=2
      a subscribe topic=$share/g/t/a qos=1
      a connect session=600`,
  },
  {
    kind: 'retained message after a newer one',
    cause: 'a resumed session retransmits its queue in the stored order, and not in the order in which it was sent',
    program: `
      cluster diskMs=40
      b publish topic=t/a qos=1 retain
      a connect session=600
      a stop-reads
      a subscribe topic=t/a qos=1 wait=no
      a publish topic=t/a qos=1 retain count=4 wait=no
      a sleep ms=600
      a connect session=600`,
  },
  {
    kind: 'missing retained message',
    cause: 'a resumed SUBSCRIBE skips a value at QoS 0 that was retained after its connection ended',
    program: `
      cluster diskMs=40
      b publish topic=t/a qos=1 retain
      a connect session=600
      a subscribe topic=t/a qos=1
      a leave how=close
      b sleep ms=300
      b publish topic=t/a retain`,
  },
  {
    kind: `refused without a limit${BROADCAST}`,
    cause: 'a retained message counts as a new topic by a read from before the broadcast that it waited for',
    program: `
      cluster nodes=3 clientMs=0.3 diskMs=40 broadcastSessionsMax=0 broadcastSlice=2
      tenant retainTopicsMax=1
      away crowd topic=t/a qos=1 count=12
      a connect at=1
      b connect at=1
      c connect at=1
      a publish topic=t/a qos=1 retain wait=no
      b publish topic=t/a qos=1 retain wait=no
      c publish topic=t/a qos=1 retain`,
  },
  {
    kind: 'missing retained message',
    cause: 'the next connection does not read the retained messages of an unfinished SUBSCRIBE again',
    program: `
      cluster diskMs=40 queuedRetainedMessagesMax=1
      b publish topic=t/a,t/b,t/f,t/g qos=2 retain count=4
      a connect session=600
      a subscribe topic=t/# qos=2
      a sleep ms=100
      a connect session=600`,
  },
  {
    kind: 'missing retained message',
    cause: 'the next connection skips the retained messages at QoS 0 that were written to a broken one',
    program: `
      cluster nodes=3 diskMs=40 clientMs=0.3
      a connect session=600 at=1
      a publish topic=t/a,t/b retain count=2
      a publish topic=t/c qos=1 retain
      a subscribe topic=t/# qos=1
      a stop-reads
      a sleep ms=20
      a leave how=reset`,
  },
  {
    kind: 'missing retained message',
    cause: 'a SUBSCRIBE with Retain Handling 1 keeps a repeated one from being stored as pending',
    program: `
      cluster queuedRetainedMessagesMax=1
      a connect session=600
      a subscribe topic=t/# qos=1
      a sleep ms=1000
      b publish topic=t/a,t/b,t/c,t/d,t/e,t/f qos=1 retain count=6
      a sleep ms=1000
      a connect session=600 receiveMaximum=1
      a stop-acks
      a subscribe topic=t/# qos=1 wait=no
      a subscribe topic=t/# qos=1 retainHandling=1
      a sleep ms=200
      a leave`,
  },
  {
    kind: 'missing retransmission',
    cause: "a second SUBSCRIBE replaces the stored place of the first one's retained messages",
    program: `
      cluster retainedPageBytes=700 queuedRetainedBytesMax=700 trimEntries=1
      d connect session=600
      d publish topic=t/g,t/b qos=1 retain count=2 bytes=600
      d subscribe topic=t/# qos=1
      d stop-acks
      d publish topic=t/g qos=1
      d subscribe topic=t/# qos=1
      d publish topic=t/g retain
      d leave`,
  },
  {
    kind: 'duplicate in a group',
    cause: 'a repeat follows its ordering key to a member that has joined since',
    program: `
      cluster nodes=3 workers=2
      tenant queueDropPolicy=refuse persistentSessionBytesMax=2000
      away crowd topic=t/# count=10
      c connect session=600
      c subscribe topic=t/# qos=1
      d connect at=3
      d subscribe topic=$oshare/g/t/#
      d publish topic=t/b qos=1 delay=1 count=2 bytes=100
      c sleep ms=1200
      e subscribe topic=$oshare/g/t/#`,
  },
  {
    kind: 'retained message after a later live one',
    cause: 'a SUBSCRIBE loses its stored place when the client has received its first message at QoS 2',
    program: `
      cluster diskMs=40
      tenant queueMessagesMax=4 queueDropPolicy=refuse
      b connect session=600
      a unsubscribe wait=self topic=t/a
      c publish topic=t/b qos=2 retain
      a publish topic=t/a qos=1 retain
      a subscribe topic=t/+ retainAsPublished
      b subscribe topic=t/b,t/+ qos=2
      a subscribe topic=$share/g/t/#
      a publish topic=t/a qos=1
      b connect`,
  },
  {
    kind: 'retained message after a later live one',
    cause: 'a resumed SUBSCRIBE that finds nothing leaves a deleted message in the queue',
    program: `
      cluster workers=2 diskMs=40 feedPageBytes=700 feedPushedEntries=2
      b connect session=600
      b publish topic=t/a qos=1 retain
      b subscribe topic=t/a qos=1
      b publish topic=t/a retain empty
      b publish topic=t/a qos=1 count=5 bytes=600
      b leave`,
  },
  {
    kind: 'missing retained message',
    cause: 'a resumed SUBSCRIBE skips a value that it has missed at QoS 0, after an older message from its queue',
    program: `
      cluster diskMs=40
      b publish topic=t/a qos=1 retain
      a connect session=600
      a subscribe topic=t/a qos=1
      a leave how=close
      b sleep ms=300
      b publish topic=t/a qos=1
      b publish topic=t/a retain`,
  },
  {
    kind: 'out of order on one topic',
    cause: 'a message passes the write of an earlier one when its subscription is lowered to QoS 0',
    program: `
      cluster nodes=3 diskMs=40 clientMs=0.3
      a connect session=600 receiveMaximum=200 at=1
      a subscribe topic=t/a qos=1
      b connect at=2
      b publish topic=t/a qos=1 count=60 ms=4 wait=self
      a subscribe topic=t/a`,
  },
  {
    kind: 'live message again as a retained one',
    cause: 'a SUBSCRIBE that asks for no retained messages keeps those of a finished one owed',
    program: `
      cluster nodes=3 clientMs=0.3
      b connect session=600
      c publish topic=t/a qos=2 retain
      b subscribe topic=t/a qos=2
      b unsubscribe topic=t/#
      b subscribe wait=self topic=t/a retainHandling=2
      b subscribe wait=no topic=t/a
      http batch wait=self topic=t/a qos=2 retain
      b connect`,
  },
  {
    kind: 'missing retained message',
    cause: 'a later SUBSCRIBE with Retain Handling 1 confirms an unfinished one',
    program: `
      cluster diskMs=40 queuedRetainedMessagesMax=1
      b publish topic=t/a,t/b,t/c,t/d,t/e,t/f qos=2 retain count=6
      a connect session=600
      a subscribe topic=t/# qos=2 wait=no
      a subscribe topic=t/# qos=2 retainHandling=1
      a sleep ms=60
      a leave how=close
      a sleep ms=300
      a connect session=600`,
  },
  {
    kind: 'retained message after a later live one',
    cause: 'a retained message that precedes its SUBSCRIBE waits for a concurrent one with an older timestamp',
    program: `
      cluster nodes=3 diskMs=1 clientMs=0.3
      c connect at=1
      c subscribe topic=t/+
      b connect at=2
      d connect at=1
      b publish topic=t/b retain wait=no
      d sleep ms=1
      d publish topic=t/b retain wait=no
      d subscribe topic=t/+`,
  },
  {
    kind: 'retained message before an earlier live one',
    cause: 'a retained message whose live copy a full queue has dropped passes older ones of its publisher',
    program: `
      cluster nodes=3 workers=2 diskMs=40 clientMs=0.3
      tenant queueMessagesMax=2 queueDropPolicy=oldest
      d connect session=600 at=2
      d subscribe topic=t/a qos=1
      a connect at=4
      a publish topic=t/a qos=1
      a publish wait=self topic=t/a qos=1 retain count=20
      d subscribe topic=t/a,t/b,t/# qos=1`,
  },
  {
    kind: 'retained message after a newer one',
    cause: 'a QoS 0 message passes a retained one that the feed has postponed',
    program: `
      cluster firstWindowLimit=4 batchWindowLimit=8 queuedRetainedMessagesMax=2
      b publish topic=t/r/1,t/r/2,t/r/3,t/b qos=1 retain count=4
      a connect session=600 version=4
      a subscribe topic=t/a qos=1
      a stop-acks
      b publish topic=t/a qos=1 count=4
      a subscribe topic=t/r/# qos=1
      b sleep ms=50
      b publish topic=t/a qos=1 count=8
      a subscribe topic=t/b qos=1
      b sleep ms=1000
      b publish topic=t/b retain
      b sleep ms=1000
      a resume`,
  },
  {
    kind: 'retained message after a newer one',
    cause: 'a QoS 0 message passes a retained one that waits for the Receive Maximum',
    program: `
      cluster queuedRetainedMessagesMax=2
      b publish topic=t/r/1,t/r/2,t/r/3,t/b qos=1 retain count=4
      a connect session=600 receiveMaximum=4
      a subscribe topic=t/a qos=1
      a stop-acks
      b publish topic=t/a qos=1 count=4
      a subscribe topic=t/r/# qos=1
      b sleep ms=50
      b publish topic=t/a qos=1 count=8
      a subscribe topic=t/b qos=1
      b sleep ms=100
      a resume
      a stop-acks
      b sleep ms=1000
      b publish topic=t/b retain
      b sleep ms=1000
      a resume`,
  },
  {
    kind: 'retained message after a newer one',
    cause: 'a subscription is confirmed while its retained message is unsent, so the next connection does not skip it',
    program: `
      cluster firstWindowLimit=4 batchWindowLimit=8 queuedRetainedMessagesMax=2
      b publish topic=t/r/1,t/r/2,t/r/3,t/b qos=1 retain count=4
      a connect session=600 version=4
      a subscribe topic=t/a qos=1
      a stop-acks
      b publish topic=t/a qos=1 count=4
      a subscribe topic=t/r/# qos=1
      b sleep ms=50
      b publish topic=t/a qos=1 count=8
      a subscribe topic=t/b qos=1
      b sleep ms=1500
      a connect session=600 version=4
      a stop-acks
      b sleep ms=100
      b publish topic=t/b retain
      b sleep ms=1500
      a resume`,
  },
  {
    kind: 'missing retransmission',
    cause:
      "a resumed session's feed does not read past its window to reach the retained messages that it must retransmit",
    program: `
      cluster nodes=1 diskMs=40 clientMs=0.3 firstWindowLimit=4 batchWindowLimit=8 queuedRetainedMessagesMax=2 retainedPageMessages=2
      b publish topic=t/r/1,t/r/2,t/r/3,t/r/4,t/r/5,t/r/6 qos=1 retain count=6
      b publish topic=t/b,t/c,t/r/6 qos=2 retain count=3
      a connect session=600 version=4 at=1
      a subscribe topic=t/a qos=1
      a subscribe topic=t/r/# qos=2
      b publish topic=t/a qos=1 count=16 wait=no
      a stop-acks
      b publish topic=t/r/6 qos=1 count=2 retain
      a unsubscribe topic=t/c
      b publish topic=t/c qos=0 count=1 retain
      b sleep ms=200
      a connect session=600 version=4 at=0
      b sleep ms=200`,
  },
  {
    kind: 'late response to a connect',
    cause: 'a takeover waits for QoS 1 publishes because their connection has once sent one at QoS 2',
    program: `
      cluster nodes=3
      tenant persistentFanoutBytesPerSecondMax=2000
      away crowd topic=t/a count=20
      s connect at=1
      s subscribe topic=t/# qos=1
      c connect session=600 at=0
      c publish topic=t/b qos=2
      c subscribe topic=t/x wait=no
      c publish topic=t/a qos=1 count=8 bytes=100 wait=no
      c leave wait=no
      s sleep ms=200
      c connect session=600 at=2 cleanStart
      c publish topic=t/a qos=1`,
  },
  {
    kind: 'missing retained message',
    cause: 'a retransmission stands in for the retained message of a later SUBSCRIBE',
    program: `
      cluster nodes=3 diskMs=40 clientMs=0.3
      a connect session=600 at=2
      a subscribe topic=t/a qos=2
      a stop-acks
      b publish topic=t/a qos=1 retain
      a sleep ms=100
      a leave how=reset
      a connect session=600 at=2
      a subscribe topic=t/a qos=2`,
  },
  {
    kind: 'missing retained message',
    cause: 'a retransmitted retained message stands in for that of a later SUBSCRIBE',
    program: `
      cluster nodes=3 diskMs=40 clientMs=0.3
      b publish topic=t/a,t/b qos=2 retain count=2
      a connect session=600 at=2
      a stop-acks
      a subscribe topic=t/+ qos=2
      a sleep ms=200
      a leave how=reset
      a connect session=600 at=2
      a subscribe topic=t/+ qos=2`,
  },
  {
    kind: 'missing retained message',
    cause: "another node's QoS 0 message with the same timestamp is taken for the retained one",
    program: `
      cluster nodes=3 diskMs=40 clientMs=0.3
      tenant durability=none
      b connect version=4 at=2
      b publish topic=t/b qos=1 retain
      c connect version=4 at=0
      c publish topic=t/b qos=1 retain
      c subscribe topic=t/a qos=1
      c sleep ms=100
      c publish topic=t/a qos=1 retain wait=self
      b publish topic=t/a wait=no
      c subscribe topic=t/a qos=1`,
  },
  {
    kind: 'missing message in a group',
    cause: 'a node drops the QoS 0 messages that arrive after its last member has left',
    program: `
      cluster nodes=3 diskMs=40 clientMs=0.3
      a connect at=0
      a subscribe topic=$share/g/t/#,$oshare/g/t/#
      b connect at=1
      b subscribe topic=$share/g/t/#,$oshare/g/t/#
      c connect at=2
      a unsubscribe topic=$share/g/t/#,$oshare/g/t/#
      c publish topic=t/a count=20`,
  },
  {
    kind: 'missing message in a group',
    cause: "a QoS 0 message is dropped because all of its group's nodes have recently been full",
    program: `
      cluster nodes=3 clientMs=0.3
      a connect at=0 receiveMaximum=1
      a subscribe topic=$share/g/t/# qos=1
      b connect at=1
      b publish topic=t/a qos=1 count=10
      b sleep ms=40
      b publish topic=t/a`,
  },
  {
    kind: 'rate quota exceeded',
    cause: 'a stop routes the unacknowledged publishes without their rate',
    program: `
      cluster nodes=3
      tenant inboundMessagesPerSecondMax=10
      s connect at=1
      s subscribe topic=t/a qos=1
      c connect at=0
      c publish topic=t/a qos=1 count=100 wait=no
      c sleep ms=500
      op restart at=0`,
  },
  {
    kind: 'late response to a publish',
    cause: "a connection waits for its predecessor's publishes that wait for a rate",
    program: `
      cluster nodes=3
      tenant inboundMessagesPerSecondMax=10
      s subscribe topic=t/b qos=1
      c connect at=0
      c publish topic=t/a count=100 wait=no
      c leave wait=no
      c sleep ms=300
      c connect at=1
      c publish topic=t/b qos=1`,
  },
  {
    kind: 'late will',
    cause: "a will waits for its connection's publishes that wait for a rate",
    program: `
      tenant inboundMessagesPerSecondMax=10
      s subscribe topic=t/b qos=1
      c connect will=t/b qos=1
      c publish topic=t/a count=100 wait=no
      c sleep ms=300
      c leave how=close wait=no
      s sleep ms=12000`,
  },
  {
    kind: 'missing will',
    cause: 'its delay begins only after the publishes that wait for a rate',
    program: `
      cluster nodes=3
      tenant persistentFanoutBytesPerSecondMax=8000
      away crowd topic=t/a qos=1 count=12
      s subscribe topic=t/b qos=1
      c connect session=600 will=t/b qos=1 delay=1 at=0
      c publish topic=t/a qos=1 count=30 bytes=100 wait=no
      c sleep ms=30
      c leave how=reset wait=no
      s sleep ms=2500
      c connect session=600 at=1`,
  },
  {
    kind: 'refused without a limit',
    cause: 'a publish that fails with its closed connection is stored as refused',
    program: `
      cluster clientRequestsMax=1
      a connect session=600
      a publish topic=t/a qos=2 count=2 wait=no
      a subscribe topic=$oshare/g/t/a wait=self
      a publish topic=t/b qos=2 wait=no
      a publish topic=t/b qos=1 bytes=600 wait=no
      a leave
      a publish topic=t/b`,
  },
  {
    kind: 'will after a later retained message',
    cause: 'a will that waits for the storage quota is retried after its client has returned',
    program: `
      tenant queueDropPolicy=refuse persistentSessionBytesMax=2000
      backend connect session=600
      backend subscribe topic=t/# qos=1
      backend leave
      device connect will=t/state qos=1 retain bytes=1900
      meter publish topic=t/a qos=1 bytes=333 count=7
      device leave how=close
      device sleep ms=1000
      device connect
      device publish topic=t/state retain
      device sleep ms=7000
      dashboard subscribe topic=t/state qos=1
      dashboard sleep ms=35000`,
  },
  {
    kind: 'missing delayed message',
    cause: 'one whose copies exceed the whole storage quota is retried without end',
    program: `
      tenant queueDropPolicy=refuse persistentSessionBytesMax=2000
      away crowd topic=t/a qos=1 count=4
      s subscribe topic=t/b qos=1
      a publish topic=t/a qos=1 delay=1 bytes=600
      a sleep ms=1200
      a publish topic=t/b qos=1 delay=1`,
  },
  {
    kind: `missing delayed message${BROADCAST}`,
    cause: 'the same, for a broadcast',
    program: `
      cluster broadcastSessionsMax=2
      tenant queueDropPolicy=refuse persistentSessionBytesMax=2000
      away crowd topic=t/a qos=1 count=4
      s subscribe topic=t/b qos=1
      a publish topic=t/a qos=1 delay=1 bytes=600
      a sleep ms=1200
      a publish topic=t/b qos=1 delay=1`,
  },
  {
    kind: `retained message after a later live one${BROADCAST}`,
    cause: 'a new subscription revives the read of one that was unsubscribed',
    program: `
      cluster diskMs=40 clientMs=0.3 broadcastSessionsMax=0 delayedBatchBytesMax=64
      b connect session=600
      c publish topic=t/f retain delay=1 count=4
      c publish topic=t/b retain
      b subscribe topic=t/+
      c sleep ms=1200
      c subscribe topic=t/+
      c unsubscribe topic=t/+
      c subscribe topic=t/+ id=3`,
  },
  {
    kind: 'retained message that was replaced or not requested',
    cause: "a will that has waited for its connection's publishes gets a later timestamp than the client's next will",
    program: `
      tenant persistentFanoutBytesPerSecondMax=2000
      away crowd topic=t/a qos=1 count=12
      c connect will=t/b qos=1 retain
      c publish topic=t/a qos=1 count=6 bytes=100 wait=no
      c sleep ms=30
      c ping
      c connect will=t/b qos=1 retain
      c leave how=close`,
  },
  {
    kind: 'batch out of order',
    cause: 'a batch whose parts take two links to a session loses its order within one delivered QoS',
    program: `
      cluster workers=2 diskMs=1
      a connect session=600 at=1
      a subscribe topic=t/a
      a subscribe topic=t/b qos=1
      http batch topic=t/a,t/b qos=1 count=20`,
  },
]
