/** Programs in which something may wait for what does not concern it. Slow disks and clients stand in for large sizes. */

/** With these thresholds, a message to the crowd is a broadcast that takes one slow commit for each session. */
const BROADCASTS = `
  cluster diskMs=40 broadcastSessionsMax=2 broadcastSlice=1 ownSlicesMax=1
  away crowd topic=t/all qos=1 count=6`

const BACKLOG = `
  tenant inboundMessagesPerSecondMax=20
  watcher subscribe topic=t/alarm,t/a qos=1`

export const WAITING_PROGRAMS = {
  stopUnderRate: `
    tenant inboundMessagesPerSecondMax=20 queueMessagesMax=30
    away crowd topic=t/a qos=1
    a publish topic=t/a qos=1 count=80 wait=no
    a sleep ms=300
    operator restart`,
  alarmAfterBacklog: `${BACKLOG}
    a publish topic=t/a count=80 wait=no
    a leave
    a sleep ms=300
    a publish topic=t/alarm qos=1`,
  willAfterBacklog: `${BACKLOG}
    a connect will=t/alarm qos=1
    a publish topic=t/a qos=1 count=80 wait=no
    a sleep ms=300
    a leave how=reset`,
  commandsBesideRetained: `
    cluster clientMs=20
    b publish topic=t/r/* qos=1 retain count=80
    a connect receiveMaximum=1
    a subscribe topic=t/command qos=1
    a subscribe topic=t/r/# qos=1
    b publish topic=t/command qos=1 count=3 expiry=2`,
  brokenDuringRetained: `
    cluster diskMs=40 clientMs=0.3 retainedPageMessages=2 retainQueryMessagesMax=2 queuedRetainedMessagesMax=2
    b publish topic=t/r/a/* qos=1 retain count=6
    b publish topic=t/r/b/* retain count=20
    b publish topic=t/r/c qos=1 retain
    a connect session=600
    a subscribe topic=t/r/# qos=1
    a stop-reads
    a sleep ms=500
    a leave how=reset`,
  repeatedSubscribe: `
    cluster queuedRetainedMessagesMax=2 retainedPageMessages=2 retainQueryMessagesMax=2
    b publish topic=t/r/* qos=1 retain count=30
    a connect session=600 receiveMaximum=3
    a subscribe topic=t/r/# qos=1 retainHandling=2
    a sleep ms=1000
    a connect session=600 receiveMaximum=3
    a stop-acks
    a subscribe topic=t/r/# qos=1 wait=no
    a subscribe topic=t/r/# qos=1 retainHandling=1
    a sleep ms=300
    a leave`,
  manyBroadcasters: `${BROADCASTS}
    watcher subscribe topic=t/all qos=1
    ${Array.from({ length: 12 }, (_, i) => `p${i} publish topic=t/all qos=1 wait=self`).join('\n')}`,
  changesAfterBroadcasts: `${BROADCASTS}
    a subscribe topic=t/old
    a publish topic=t/all qos=1 count=70 wait=no
    a unsubscribe topic=t/old wait=no
    a subscribe topic=t/new`,
  publishAfterUnsubscribe: `
    cluster diskMs=600
    watcher subscribe topic=t/a
    a connect session=600
    a subscribe topic=t/old/1,t/old/2,t/old/3 qos=1
    a unsubscribe topic=t/old/1 wait=no
    a unsubscribe topic=t/old/2 wait=no
    a publish topic=t/a`,
  alternatingBatch: `
    cluster workers=2 diskMs=40
    a connect session=600 at=1
    a subscribe topic=t/a
    a subscribe topic=t/b qos=1
    http batch topic=t/a,t/b qos=1 count=80`,
}
