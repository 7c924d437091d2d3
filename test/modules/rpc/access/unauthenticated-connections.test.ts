import { expect, test } from 'vitest'
import { UnauthenticatedConnections } from '../../../../src/rpc/access/unauthenticated-connections.ts'

function setup(max: number) {
  const connections = new UnauthenticatedConnections(max)
  const closed: string[] = []
  const add = (...peers: string[]) => {
    for (const peer of peers) connections.add(peer, { destroy: () => closed.push(peer) as never })
  }
  return { connections, closed, add }
}

test('the oldest connection of the address with the most is evicted', () => {
  const { closed, add } = setup(4)
  add('10.0.0.1:1', '10.0.0.2:1', '::1:7', '10.0.0.2:2')
  expect(closed).toEqual([])
  add('10.0.0.2:3', '10.0.0.2:4', '10.0.0.3:1')
  expect(closed).toEqual(['10.0.0.2:1', '10.0.0.2:2', '10.0.0.2:3'])
  add('10.0.0.4:1')
  expect(closed.at(-1)).toBe('10.0.0.1:1')
})

test('authenticated and closed connections no longer count', () => {
  const { connections, closed, add } = setup(2)
  add('a:1', 'a:2')
  for (const peer of ['a:1', 'a:1', 'b:1']) connections.remove(peer)
  add('a:3')
  expect(closed).toEqual([])
  add('a:4')
  expect(closed).toEqual(['a:2'])
})
