import { expect, test } from 'vitest'
import { type OtherNodes, RemoteBarrier, type RemoteWork } from '../../../src/retain/remote-barrier.ts'

test.each(['link', 'skipped', 'dead'])('a wait ends when its node becomes unreachable: %s', async (how) => {
  let fault = ''
  let setAlive = (_: readonly string[]): void => {}
  const timers = new Set<() => void>()
  const after = (_: number, run: () => void) => {
    timers.add(run)
    return () => void timers.delete(run)
  }
  const tick = async () => {
    for (const run of [...timers]) if (timers.delete(run)) run()
    await new Promise(setImmediate)
  }
  const peers = {
    node: 'a',
    pacer: { broadcast: (send: () => void) => queueMicrotask(send) },
    handleRequests: () => {},
    request: () => {},
    linkState: () => (fault === 'link' ? 'waiting' : 'open'),
  } as unknown as OtherNodes['peers']
  const watchAlive: OtherNodes['watchAlive'] = (listener) => {
    setAlive = listener
    listener(['a', 'b'])
    return () => {}
  }
  const work = { channel: { kind: 'deliveries' }, waitMsMax: 5_000, ended: () => null } as unknown as RemoteWork
  const barrier = new RemoteBarrier(
    { after, monotonic: () => 0 },
    { peers, watchAlive, isSkipped: () => fault === 'skipped' },
    work,
  )
  let isEnded = false
  void barrier.ended('tenant')!.then(() => {
    isEnded = true
  })
  await tick()
  await tick()
  expect(isEnded).toBe(false)
  fault = how
  if (how === 'dead') setAlive(['a'])
  await tick()
  expect([isEnded, timers.size]).toEqual([true, 0])
})
