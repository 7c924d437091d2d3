import type { Machine } from '../../world/node.ts'
import type { BrokerWorld } from '../../world/world.ts'
import type { Socket, SocketEvents } from './target.ts'

/** One write in this many reaches the broker in two reads. */
const SPLIT_ONE_IN = 8

/** Connects to a simulated process. As with TCP, a paused client gets its unread data before it sees the close. */
export function dialSimulated(it: BrokerWorld, machine: Machine, events: SocketEvents): Socket | null {
  const { random, defer } = it.world
  const unread: Buffer[] = []
  let isPaused = false
  let hasLeft = false
  let isCloseUnreported = false

  const reportClose = () => {
    while (isCloseUnreported && !isPaused && !hasLeft && unread.length > 0) events.data(unread.shift()!)
    if (!isCloseUnreported || isPaused) return
    isCloseUnreported = false
    events.closed()
  }
  const line = it.dial(machine, {
    leaving: (bytes) => {
      unread.push(bytes)
      return () => events.data(unread.shift()!)
    },
    closed: () => {
      isCloseUnreported = true
      reportClose()
    },
  })
  if (line === null) return null

  const resume = () => {
    if (!isPaused) return
    isPaused = false
    // A socket reports nothing from within a call to it.
    defer(() => {
      if (isPaused) return
      line.go()
      reportClose()
    })
  }
  return {
    process: machine.name,
    write: (bytes) => {
      const splitAt = random.below(SPLIT_ONE_IN) === 0 && bytes.length > 1 ? 1 + random.below(bytes.length - 1) : 0
      if (splitAt > 0) line.send(bytes.subarray(0, splitAt))
      line.send(bytes.subarray(splitAt))
    },
    flushed: () => new Promise((resolve) => line.afterArrival(resolve)),
    pause: () => {
      if (hasLeft) return
      isPaused = true
      line.stop()
    },
    resume,
    end: () => {
      hasLeft = true
      line.end()
      resume()
    },
    reset: () => {
      hasLeft = true
      isPaused = false
      line.cut()
    },
  }
}
