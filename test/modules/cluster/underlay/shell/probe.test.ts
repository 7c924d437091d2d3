import { expect, test } from 'vitest'
import { type Clock, systemClock } from '../../../../../src/base/time/clock.ts'
import type { Address, UnderlayDriverOptions } from '../../../../../src/cluster/underlay/index.ts'
import { AddressResolver } from '../../../../../src/cluster/underlay/shell/address-resolver.ts'
import { interfaceIps } from '../../../../../src/cluster/underlay/shell/dns.ts'
import { Keyring } from '../../../../../src/cluster/underlay/shell/keyring.ts'
import { probeGossip } from '../../../../../src/cluster/underlay/shell/probe.ts'
import type { Sockets } from '../../../../../src/cluster/underlay/shell/sockets.ts'
import { freePort } from '../../../../support/free-ports.ts'
import { at, RealCluster, using } from './real-cluster.ts'

/** Probes without a timeout for TCP. `isUdpSilent` skips the wait for a datagram, which otherwise has no timeout either. */
async function probe(address: string, secrets: string[], isUdpSilent = true) {
  const clock: Clock = {
    ...systemClock,
    after: (ms, callback) => (isUdpSilent && ms < 1_000 ? systemClock.after(0, callback) : () => {}),
  }
  const keyring = await Keyring.derive(secrets)
  return probeGossip(address as Address, { clusterName: 'other', clusterId: '', keyring, clock })
}

test('a member and a waiting node reply to a probe with their secret, and do not count its sender', () =>
  using(
    RealCluster.of(2, (_ports, i) => ({ secrets: ['s'], expect: 2 * i })),
    async (cluster) => {
      await cluster.start()
      for (const { node, id, notices } of cluster.hosts) {
        const { address } = node.self
        const responder = { id, clusterName: 'test', clusterId: node.cluster?.id ?? '', record: node.self }
        expect(await probe(address, ['s'], false)).toEqual({ address, udp: 'ok', tcp: 'ok', responder })
        expect(node.members()).toEqual([])
        expect(notices).not.toContainEqual(expect.objectContaining({ sees: 2 }))
      }
    },
  ))

test('a probe tells a mismatch of secrets from a closed port', () =>
  using(
    RealCluster.of(2, (_ports, i) => ({ secrets: i === 0 ? ['s'] : [] })),
    async (cluster) => {
      await cluster.start()
      const [sealed, plain] = cluster.hosts.map(({ node }) => node.self.address)
      const probes = await Promise.all([
        probe(sealed!, ['t']),
        probe(sealed!, []),
        probe(plain!, ['s']),
        probe(at(await freePort()), []),
      ])
      expect(probes.map(({ tcp }) => tcp)).toEqual(['other-secret', 'needs-secret', 'no-secret', 'refused'])
      for (const { responder } of probes) expect(responder).toBeNull()
    },
  ))

function resolver(options: Partial<UnderlayDriverOptions>, seeds: string[], reachedIp?: string): AddressResolver {
  const all = { advertise: null, secrets: ['s'], clock: systemClock, ...options } as UnderlayDriverOptions
  const endpoints = seeds.map((host) => ({ host, port: 7 }))
  return new AddressResolver(all, endpoints, { ip: '0.0.0.0', port: 7 } as Sockets, reachedIp)
}

const outside = interfaceIps().find((ip) => /^(?!127\.)[\d.]+$/.test(ip))

test.skipIf(outside === undefined)("Debian's 127.0.1.1 among the seeds does not decide the address", async () => {
  const debian = resolver({}, ['127.0.1.1', outside!])
  expect(await debian.first()).toBe(`${outside}:7`)
  expect(await debian.lookup()).toEqual({ seeds: [at(7), `${outside}:7`], missing: [], own: `${outside}:7` })
})

test('a remembered address counts only while the host has it, and the operator names none', async () => {
  expect(await resolver({}, [], '127.0.0.1').first()).toBe(at(7))
  expect(await resolver({}, ['127.0.0.1'], '203.0.113.77').first()).toBe(at(7))
  expect(await resolver({ advertise: '127.0.0.9' }, [], '127.0.0.1').first()).toBe('127.0.0.9:7')
})

test('peers change an address only with a secret, and only if the operator names none', async () => {
  const alternatives = [{}, { secrets: [] }, { advertise: '127.0.0.9' }].map((options) =>
    resolver(options, []).alternativeFor(at(9) as Address),
  )
  expect(await Promise.all(alternatives)).toEqual([at(7), null, null])
})
