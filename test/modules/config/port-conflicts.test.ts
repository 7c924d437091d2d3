import { expect, test } from 'vitest'
import { findPortConflicts } from '../../../src/config/port-conflicts.ts'

/** `only` stands for the host `::` with `ipv6Only`. */
function conflictsOf(...hosts: string[]): string[] {
  const endpoints = hosts.map((host, index) => {
    return { key: `mqtt.listeners.l${index}`, host: host === 'only' ? '::' : host, port: 1, ipv6Only: host === 'only' }
  })
  return findPortConflicts(endpoints)
}

test.runIf(process.platform === 'linux').each([
  ['0.0.0.0', '::', true],
  ['0.0.0.0', '127.0.0.1', true],
  ['::', '127.0.0.1', true],
  ['::', 'localhost', true],
  ['only', '::1', true],
  ['::1', '0:0:0:0:0:0:0:1', true],
  ['0.0.0.0', 'only', false],
  ['0.0.0.0', '::1', false],
  ['127.0.0.1', '127.0.0.2', false],
])('%s and %s on one port collide: %s', (a, b, collides) => {
  expect([conflictsOf(a, b).length, conflictsOf(b, a).length]).toEqual(collides ? [1, 1] : [0, 0])
})

test.runIf(process.platform === 'linux')('the problem of two wildcards names its remedy', () => {
  expect(conflictsOf('0.0.0.0', '::')).toEqual([
    'mqtt.listeners.l1: [::]:1 is also used by mqtt.listeners.l0; choose another port, or set mqtt.listeners.l1.ipv6Only: true',
  ])
})
