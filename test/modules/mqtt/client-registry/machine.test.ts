import { expect, test } from 'vitest'
import { Rendezvous } from '../../../../src/mqtt/client-registry/hash.ts'
import type { ClientMessage } from '../../../../src/mqtt/client-registry/message.ts'
import { ClientRegistry } from '../../../../src/mqtt/client-registry/registry.ts'

const MEMBERS = ['n1', 'n2', 'n3']
const ownerOf = (key: string) => new Rendezvous(MEMBERS).ownerOf(key)!
/** Returns a key that the given node owns. */
const keyOf = (owner: string, from = 0) => {
  for (let i = from; ; i++) if (ownerOf(`c${i}`) === owner) return `c${i}`
}

function machine(name = 'n1') {
  const registry = new ClientRegistry<string>(name, 1)
  registry.setMembers(MEMBERS, 0)
  /** Returns the registry's output since the last call, without digests. */
  const takeSent = () => {
    const lines: string[] = []
    for (const [to, messages] of registry.messages()) {
      for (const message of messages) {
        if (message.type === 'digest') continue
        const fields = Object.entries(message).flatMap(([name, value]) =>
          name === 'type' || name === 'key' ? [] : [value],
        )
        lines.push([to, message.type, ...fields].join(' '))
      }
    }
    const { granted, refused, evicted } = registry.outcomes()
    for (const token of granted) lines.push(`granted ${token}`)
    for (const token of refused) lines.push(`refused ${token}`)
    for (const token of evicted) lines.push(`evicted ${token}`)
    return lines
  }
  const receive = (from: string, message: ClientMessage, nowMs = 0, run = 1) =>
    registry.received(from, run, [message], nowMs)
  return { registry, takeSent, receive }
}

test('the node id breaks a tie between equal timestamps, in either arrival order', () => {
  for (const [first, second] of [
    ['n2', 'n3'],
    ['n3', 'n2'],
  ] as const) {
    const { takeSent, receive } = machine()
    const key = keyOf('n1')
    receive(first, { type: 'claim', key, time: 5, fresh: false })
    receive(second, { type: 'claim', key, time: 5, fresh: false })
    expect(takeSent()).toEqual(['n2 close 5'])
  }
})

test('a CONNECT is granted as soon as the previous claim is withdrawn', () => {
  const { takeSent, receive } = machine()
  const key = keyOf('n1')
  receive('n2', { type: 'claim', key, time: 5, fresh: true })
  receive('n3', { type: 'claim', key, time: 6, fresh: true })
  expect(takeSent()).toEqual(['n2 granted 5', 'n2 close 5'])
  receive('n2', { type: 'withdraw', key, time: 5 })
  expect(takeSent()).toEqual(['n3 granted 6'])
})

test('the later of two waiting CONNECTs wins', () => {
  const { takeSent, receive } = machine()
  const key = keyOf('n1')
  receive('n2', { type: 'claim', key, time: 1, fresh: false })
  receive('n3', { type: 'claim', key, time: 9, fresh: true })
  receive('n2', { type: 'claim', key, time: 8, fresh: true })
  expect(takeSent()).toEqual(['n2 close 1', 'n2 close 8'])
  receive('n2', { type: 'withdraw', key, time: 1 })
  receive('n2', { type: 'withdraw', key, time: 8 })
  expect(takeSent()).toEqual(['n3 granted 9'])
})

test('a repeated claim is granted again', () => {
  const { takeSent, receive } = machine()
  const key = keyOf('n1')
  for (let i = 0; i < 2; i++) {
    receive('n2', { type: 'claim', key, time: 5, fresh: true })
    expect(takeSent()).toEqual(['n2 granted 5'])
  }
})

test('messages from an earlier incarnation of a node are ignored', () => {
  const { registry, takeSent, receive } = machine()
  const key = keyOf('n1')
  receive('n2', { type: 'claim', key, time: 5, fresh: true }, 0, 2)
  receive('n2', { type: 'claim', key, time: 9, fresh: true }, 0, 1)
  receive('n2', { type: 'reset' }, 0, 1)
  expect([registry.owned, registry.stale, takeSent()]).toEqual([1, 2, ['n2 granted 5']])
  receive('n2', { type: 'claim', key, time: 3, fresh: true }, 0, 3)
  expect(takeSent()).toEqual(['n2 granted 3'])
})

test('a newer connection on the same node replaces the claim, and releasing the older one has no effect', () => {
  const { registry, takeSent } = machine()
  const key = keyOf('n2')
  registry.claim(key, 'old', 50, 0)
  // The clock went back, but the later CONNECT must still win.
  registry.claim(key, 'new', 40, 0)
  expect(takeSent()).toEqual(['n2 claim 50 true', 'n2 withdraw 50', 'n2 claim 51 true'])
  registry.release(key, 'old', 0)
  expect([takeSent(), registry.held]).toEqual([[], 1])
  registry.release(key, 'new', 0)
  expect([takeSent(), registry.held]).toEqual([['n2 withdraw 51'], 0])
})

test('only the current owner can close a connection, and only once', () => {
  const { registry, takeSent, receive } = machine()
  const key = keyOf('n2')
  registry.claim(key, 'c', 5, 0)
  receive('n2', { type: 'granted', key, time: 5 })
  expect(takeSent()).toEqual(['n2 claim 5 true', 'granted c'])
  receive('n3', { type: 'close', key, time: 5 })
  receive('n2', { type: 'close', key, time: 4 })
  expect(takeSent()).toEqual([])
  for (let i = 0; i < 2; i++) receive('n2', { type: 'close', key, time: 5 })
  expect(takeSent()).toEqual(['evicted c'])
})

test('a waiting claim moves immediately when its owner leaves, and the old owner gets no withdrawal', () => {
  const { registry, takeSent, receive } = machine()
  const key = keyOf('n2')
  registry.claim(key, 'c', 5, 0)
  takeSent()
  registry.setMembers(['n1', 'n3'], 0)
  const elsewhere = new Rendezvous(['n1', 'n3']).ownerOf(key)!
  expect(takeSent()).toEqual(elsewhere === 'n1' ? ['granted c'] : ['n3 claim 5 true'])
  if (elsewhere === 'n3') receive('n3', { type: 'granted', key, time: 5 })
  takeSent()
  // The owner returns. Any claims that it still holds are void.
  registry.setMembers(MEMBERS, 0)
  registry.tick(200)
  expect(takeSent()).toEqual([...(elsewhere === 'n3' ? ['n3 withdraw 5'] : []), 'n2 claim 5 false'])
})

test('claims made before a reset are not withdrawn after it', () => {
  const { registry, takeSent, receive } = machine()
  const key = keyOf('n2')
  registry.claim(key, 'c', 5, 0)
  receive('n2', { type: 'granted', key, time: 5 })
  takeSent()
  receive('n2', { type: 'resync' })
  registry.release(key, 'c', 0)
  expect(takeSent()).toEqual(['n2 reset'])
  registry.claim(key, 'd', 6, 0)
  registry.tick(200)
  expect(takeSent()).toEqual(['n2 claim 6 true'])
})

test('a claim from a slow clock is retried with a later time, a limited number of times', () => {
  const { registry, takeSent, receive } = machine()
  const key = keyOf('n2')
  registry.claim(key, 'c', 5, 0)
  takeSent()
  for (let time = 5; time < 13; time++) {
    receive('n2', { type: 'behind', key, time, by: time })
    expect(takeSent()).toEqual([`n2 withdraw ${time}`, `n2 claim ${time + 1} true`])
  }
  receive('n2', { type: 'behind', key, time: 13, by: 13 })
  expect(takeSent()).toEqual(['refused c'])
})
