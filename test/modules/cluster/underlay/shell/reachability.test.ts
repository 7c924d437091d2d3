import { setImmediate as settle } from 'node:timers/promises'
import { expect, test } from 'vitest'
import type { Address, ClusterIdentity, UnderlayMember } from '../../../../../src/cluster/underlay/core/index.ts'
import type { GossipProbe } from '../../../../../src/cluster/underlay/shell/probe.ts'
import { Reachability } from '../../../../../src/cluster/underlay/shell/reachability.ts'
import type { NodeId } from '../../../../../src/domain/ids.ts'
import { ManualClock, recordingLogger } from '../../../plugin/helpers.ts'

const [NAT, LAN, VPN, LOOPBACK] = ['10.0.2.15:7946', '192.168.56.10:7946', '[fd00::10]:7946', '127.0.0.1:7946']

/** Another node, and the network between it and the node under test. */
interface Peer {
  address: string
  /** The address from which the node sends to this peer. */
  route: string
  /** The node's addresses that this peer reaches. */
  reaches: string[]
  probe?: Partial<GossipProbe>
  downSinceMs?: number
}

function memberAt(address: string): UnderlayMember {
  const record = { id: address as NodeId, address: address as Address, metadata: new Map([['name', 'beta']]) }
  return { state: 'alive', incarnation: 1, stateIncarnation: 1, generation: 1, ...record }
}

/** A node with several addresses. Unless it has joined, its peers are only its seeds. */
function host(first: string, peers: Peer[], hasJoined = true) {
  const [clock, log] = [new ManualClock(), recordingLogger()]
  const advertised = [first]
  const own = new Set([NAT, LAN, VPN])
  const peerAt = (address: string) => peers.find((peer) => peer.address === address)!
  const core = {
    self: memberAt(first),
    cluster: hasJoined ? ({ id: 'c' } as ClusterIdentity) : null,
    seeds: peers.map(({ address }) => address as Address),
    members: () => (hasJoined ? peers.map(({ address }) => memberAt(address)) : []),
    lastDatagram: (id: string) => ({ from: id as Address, atMs: peerAt(id).downSinceMs ?? clock.monotonic() }),
  }
  const reachability = new Reachability({
    core,
    resolver: {
      missing: [],
      isLocal: (address) => own.has(address) || address.startsWith('127.'),
      alternativeFor: async (peer) => peerAt(peer).route as Address,
      loopbackSetting: (address) => (address === LOOPBACK && !hasJoined ? 'cluster.host' : null),
    },
    probe: async (address) => {
      const { probe, downSinceMs } = peerAt(address)
      if (downSinceMs !== undefined) return { address, udp: 'timeout', tcp: 'refused', responder: null }
      const responder = { id: memberAt(address).id, clusterName: 'farm', clusterId: '', record: null } as const
      return { address, udp: 'ok', tcp: 'ok', responder, ...probe }
    },
    isReachedBy: async (peer, address) => (peerAt(peer).downSinceMs ? null : peerAt(peer).reaches.includes(address)),
    keep: (address) => {
      if (address !== core.self.address) advertised.push(address)
      core.self = memberAt(address)
    },
    clusterName: 'farm',
    clock,
    log,
  })
  /** Runs for two minutes, and returns the faults. */
  const run = async () => {
    for (let second = 0; second < 120; second++) {
      clock.advance(1_000)
      await settle()
    }
    return reachability.faults
  }
  return { advertised, own, clock, run, warnings: () => log.lines.filter(({ level }) => level === 'warn') }
}

const lanPeer = (...reaches: string[]): Peer => ({ address: '192.168.56.11:7946', route: LAN, reaches })
const vpnPeer = (...reaches: string[]): Peer => ({ address: '[fd00::12]:7946', route: VPN, reaches })

test.each([NAT, LOOPBACK])('a node leaves %s, which only peers on its own host reach', async (first) => {
  const node = host(first, [{ address: '127.0.0.1:8000', route: LOOPBACK, reaches: [first] }, lanPeer(LAN)])
  await node.run()
  expect(node.advertised).toEqual([first, LAN])
  expect(node.warnings()).toEqual([])
})

test('a working address stays, although the route to a peer has another', async () => {
  const node = host(LAN, [vpnPeer(LAN, VPN)])
  expect(await node.run()).toEqual([])
  expect(node.advertised).toEqual([LAN])
})

test('peers that disagree do not make the address flap, even while one is down', async () => {
  const lan = lanPeer(LAN)
  const node = host(NAT, [lan, vpnPeer(VPN)])
  expect(await node.run()).toEqual([expect.stringMatching(`cannot reach this node at ${LAN}.*cluster.advertise`)])
  lan.downSinceMs = node.clock.nowMs
  await node.run()
  expect(node.advertised).toEqual([NAT, LAN])
  expect(node.warnings()).toHaveLength(1)
})

test('a node changes to an address that more peers reach', async () => {
  const node = host(LAN, [lanPeer(LAN, VPN), vpnPeer(VPN)])
  expect(await node.run()).toEqual([])
  expect(node.advertised).toEqual([LAN, VPN])
})

test('an address that has worked outlasts an outage, but not its removal from the host', async () => {
  const peer = vpnPeer(LAN, VPN)
  const node = host(LAN, [peer])
  await node.run()
  peer.reaches = [VPN]
  await node.run()
  expect(node.advertised).toEqual([LAN])
  node.own.delete(LAN)
  await node.run()
  expect(node.advertised).toEqual([LAN, VPN])
})

test('behind source NAT, a node keeps its address and names the settings', async () => {
  const node = host(NAT, [lanPeer()])
  expect(await node.run()).toEqual([expect.stringMatching(`${NAT}.*cluster.advertise.*rpc.advertise`)])
  expect(node.advertised).toEqual([NAT])
})

test('a member that is down or slow is no network fault', async () => {
  const [down, slow] = [lanPeer(LAN), vpnPeer(LAN)]
  const node = host(LAN, [down, slow])
  down.downSinceMs = node.clock.nowMs
  slow.probe = { udp: 'timeout', tcp: 'silent', responder: null }
  await node.run()
  expect(node.warnings()).toEqual([])
})

test.each<[Partial<GossipProbe>, string]>([
  [{ udp: 'timeout' }, 'open UDP port 7946 (cluster.port)'],
  [{ tcp: 'timeout' }, 'open TCP port 7946 (cluster.port)'],
  [{ udp: 'timeout', tcp: 'refused', responder: null }, 'refuses connections'],
  [{ udp: 'timeout', tcp: 'closed', responder: null }, 'does not reply to gossip'],
  [{ udp: 'timeout', tcp: 'other-secret', responder: null }, 'has another cluster.secret'],
])('%j at a seed or a member is reported until it ends', async (probe, text) => {
  for (const hasJoined of [false, true]) {
    const peer = Object.assign(lanPeer(LAN), { probe })
    const node = host(LAN, [peer], hasJoined)
    const [fault] = await node.run()
    expect(fault).toContain(peer.address)
    expect(fault).toContain(text)
    expect(fault!.includes('secret')).toBe(probe.tcp === 'other-secret')
    peer.probe = {}
    expect(await node.run()).toEqual([])
    expect(node.warnings().map(({ message }) => message)).toEqual([fault])
  }
})

test('a node on loopback with a remote seed names cluster.host', async () => {
  expect(await host(LOOPBACK, [lanPeer()], false).run()).toEqual([
    expect.stringMatching(`${LOOPBACK}: set cluster.host`),
  ])
})
