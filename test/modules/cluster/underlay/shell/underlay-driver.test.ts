import { createSocket } from 'node:dgram'
import { readFileSync, rmSync, writeFileSync } from 'node:fs'
import { dirname } from 'node:path'
import { describe, expect, test } from 'vitest'
import type { Address } from '../../../../../src/cluster/underlay/core/index.ts'
import type { Hello, Packet } from '../../../../../src/cluster/underlay/core/message.ts'
import { decodePacket, encodeHeader, encodeMessage, joinPacket } from '../../../../../src/cluster/underlay/core/wire.ts'
import type { NodeId } from '../../../../../src/domain/ids.ts'
import { until } from '../../../../support/wait.ts'
import { at, RealCluster, using } from './real-cluster.ts'

const star = (ports: number[], i: number) => ({ seeds: i === 0 ? [] : [at(ports[0]!)] })

describe.concurrent('secrets', () => {
  test('rotation loses no packet and no member', async () => {
    const options = (ports: number[], i: number) => ({ ...star(ports, i), secrets: ['old'] })
    await using(RealCluster.of(3, options), async (cluster) => {
      await cluster.start()
      await until('one cluster', () => cluster.whole)
      const waitForGossip = async () => {
        for (const host of cluster.hosts) host.node.setMetadata(new Map([['at', `${performance.now()}`]]))
        const expected = cluster.hosts.map(({ id, node }) => ({ id, incarnation: node.self.incarnation }))
        const all = () =>
          cluster.hosts.every(({ id: own, node }) =>
            expected.every(({ id, incarnation }) => id === own || node.member(id)!.incarnation === incarnation),
          )
        await until('every node has the latest incarnations', all)
      }
      for (const secrets of [['old', 'new'], ['new', 'old'], ['new']]) {
        await cluster.hosts[0]!.node.setSecrets(secrets)
        await waitForGossip()
        await Promise.all(cluster.hosts.slice(1).map((host) => host.node.setSecrets(secrets)))
        await waitForGossip()
      }
      expect(cluster.whole).toBe(true)
      for (const host of cluster.hosts) {
        expect(host.noticesOf('dead')).toEqual([])
        expect(host.metric('flockmq_cluster_packets_refused_total', { reason: 'undecryptable' })).toBe(0)
      }
    })
  })

  test.each([
    ['another secret', ['other'], 'undecryptable', 'with another cluster.secret'],
    ['no secret', [], 'plain', 'they are not encrypted'],
  ])('%s: packets are rejected, counted and logged', async (_, secrets, reason, line) => {
    const options = (ports: number[], i: number) => ({ ...star(ports, i), secrets: i === 0 ? ['right'] : secrets })
    await using(RealCluster.of(2, options), async (cluster) => {
      await cluster.start()
      const [member, outsider] = cluster.hosts
      const refused = () => member!.metric('flockmq_cluster_packets_refused_total', { reason }) ?? 0
      await until('packets are refused', () => refused() > 2)
      expect(outsider!.node.cluster).toBeNull()
      expect(member!.node.members()).toEqual([])
      expect(member!.lines.filter((logged) => logged.includes(line))).toHaveLength(1)
    })
  })

  test('replayed packets are counted and have no other effect', async () => {
    const options = (ports: number[], i: number) => ({ ...star(ports, i), secrets: ['right'] })
    await using(RealCluster.of(2, options), async (cluster) => {
      await cluster.start()
      await until('one cluster', () => cluster.whole)
      const [first, second] = cluster.hosts
      const tap = createSocket('udp4')
      const recorded: Buffer[] = []
      tap.on('message', (bytes) => recorded.push(bytes))
      await new Promise<void>((resolve) => tap.bind(0, '127.0.0.1', resolve))
      // Add the tap as a seed, so that the node pings it.
      second!.options = { ...second!.options, seeds: [...second!.options.seeds!, at(tap.address().port)] }
      await second!.stop()
      await second!.start()
      await until('a packet is recorded', () => cluster.whole && recorded.length > 0)
      const replayed = () => first!.metric('flockmq_cluster_packets_refused_total', { reason: 'replayed' })
      expect(replayed()).toBe(0)
      for (let i = 0; i < 3; i++) tap.send(recorded[0]!, first!.options.port!, '127.0.0.1')
      await until('replays are counted', () => replayed() === 2)
      tap.close()
      expect(cluster.whole).toBe(true)
    })
  })

  test('cannot be enabled at run time', async () => {
    await using(RealCluster.of(1), async (cluster) => {
      await cluster.start()
      await expect(cluster.hosts[0]!.node.setSecrets(['new'])).rejects.toThrow('while the node runs')
    })
  })
})

describe.concurrent('refused nodes and configurations', () => {
  test('packets with another cluster name are counted and logged', async () => {
    const options = (ports: number[], i: number) => ({ ...star(ports, i), clusterName: `name-${i}` })
    await using(RealCluster.of(2, options), async (cluster) => {
      await cluster.start()
      const [member, outsider] = cluster.hosts
      const refused = () => member!.metric('flockmq_cluster_packets_refused_total', { reason: 'foreign-name' }) ?? 0
      await until('packets are refused', () => refused() > 1)
      expect(outsider!.node.cluster).toBeNull()
      expect(member!.lines.join('\n')).toContain('they come from a cluster with another cluster.name')
    })
  })

  test('of two nodes with one id, the later stops and the first continues', async () => {
    await using(RealCluster.of(3, star), async (cluster) => {
      const [first, second, copy] = cluster.hosts
      await first!.start()
      await second!.start()
      await until('one cluster', () => first!.sees(second!) === 'alive')
      copy!.id = second!.id
      await copy!.start()
      await until('the copy stops', () => copy!.fatal.length > 0)
      expect(copy!.fatal[0]!.message).toContain('node id "h1" is in use at 127.0.0.1')
      copy!.up = false
      expect(first!.sees(second!)).toBe('alive')
      expect(second!.fatal).toEqual([])
    })
  })

  test.each([
    [{ host: '0.0.0.0' }, 'is not a loopback address: set cluster.secret'],
    [{ host: '::' }, 'is not a loopback address'],
    [{ host: 'no.such.host.invalid' }, 'the host name cannot be resolved'],
    [{ clusterName: 'two words' }, 'cluster.name "two words"'],
    [{ seeds: ['a:b:c'] }, 'cluster.seeds "a:b:c" must be host:port'],
    [{ advertise: '1.2.3.4:x' }, 'cluster.advertise "1.2.3.4:x"'],
    [{ advertise: '0.0.0.0' }, 'Cannot advertise "0.0.0.0"'],
    [{ secrets: [''] }, 'must not be empty'],
    [{ metadata: new Map([['zone', 'z'.repeat(505)]]) }, 'takes 513 bytes, and the limit is 512'],
    [{ secrets: Array.from('123456789') }, 'at most 8'],
  ])('%j does not start', async (options, message) => {
    await using(
      RealCluster.of(1, () => options),
      async (cluster) => {
        await expect(cluster.start()).rejects.toThrow(message)
      },
    )
  })

  test.each([
    [{ host: '0.0.0.0', secrets: ['s'] }],
    [{ host: '0.0.0.0', mutualTls: true }],
    [{ host: '::', insecure: true }],
  ])('%j starts, and finds an address that others reach', async (options) => {
    await using(
      RealCluster.of(1, () => options),
      async (cluster) => {
        await cluster.start()
        expect(cluster.hosts[0]!.node.self.address).toMatch(/:\d+$/)
        expect(cluster.hosts[0]!.node.self.address).not.toMatch(/^(0\.0\.0\.0|\[::\])/)
      },
    )
  })

  test('a port in use is reported', async () => {
    await using(
      RealCluster.of(2, (ports) => ({ port: ports[0]! })),
      async (cluster) => {
        await cluster.hosts[0]!.start()
        await expect(cluster.hosts[1]!.start()).rejects.toThrow('it is in use; choose another cluster.port')
      },
    )
  })
})

describe.concurrent('addresses', () => {
  test('IPv6 alone, and IPv4 and IPv6 in one cluster', async () => {
    await using(
      RealCluster.of(4, (ports, i) => {
        const host = ['::', '127.0.0.1', '::1', '::'][i]!
        const advertise = i === 3 ? '127.0.0.1' : i === 0 ? '::1' : null
        return {
          host,
          advertise,
          insecure: true,
          seeds: i === 0 ? [] : [i === 2 ? `[::1]:${ports[0]}` : at(ports[0]!)],
        }
      }),
      async (cluster) => {
        const [both, ip4, ip6, mapped] = cluster.hosts
        await cluster.start()
        await until('both kinds', () => both!.sees(ip4!) === 'alive' && both!.sees(ip6!) === 'alive')
        await until('both kinds, again', () => mapped!.sees(ip4!) === 'alive' && mapped!.sees(ip6!) === 'alive')
        expect(both!.node.member(ip4!.id)!.address).toMatch(/^127\.0\.0\.1:/)
        expect(both!.node.member(ip6!.id)!.address).toMatch(/^\[::1\]:/)
      },
    )
  })

  test('a seed that resolves late is found, and the advertised address is updated', async () => {
    const known = new Map<string, string[]>()
    const resolve = async (name: string) => {
      const found = /^[\d.]+$/.test(name) ? [name] : known.get(name)
      if (found === undefined) throw new Error('ENOTFOUND')
      return found
    }
    await using(
      RealCluster.of(2, (ports, i) => {
        if (i === 0) return { host: '127.0.0.1' }
        return { host: '0.0.0.0', insecure: true, seeds: ['other', `flock:${ports[0]}`], resolve }
      }),
      async (cluster) => {
        const [seed, late] = cluster.hosts
        await cluster.start()
        await until('no such name', () => (late!.metric('flockmq_cluster_refused_total', { what: 'lookup' }) ?? 0) > 0)
        expect(late!.node.cluster).toBeNull()
        known.set('flock', ['127.0.0.7', '127.0.0.1'])
        await until('it is found', () => seed!.sees(late!) === 'alive')
        await until('it is reached', () => seed!.node.member(late!.id)!.address.startsWith('127.0.0.'))
      },
    )
  })

  test('a configured advertise address is used unchanged', async () => {
    await using(
      RealCluster.of(1, () => ({ host: '0.0.0.0', secrets: ['s'], advertise: '10.1.2.3:4567' })),
      async (cluster) => {
        await cluster.start()
        expect(cluster.hosts[0]!.node.self.address).toBe('10.1.2.3:4567')
      },
    )
  })

  test('the cluster follows a node to its new address', async () => {
    await using(RealCluster.of(3, star), async (cluster) => {
      await cluster.start()
      await until('one cluster', () => cluster.whole)
      const [first, , moved] = cluster.hosts
      await moved!.stop()
      moved!.options = { ...moved!.options, port: 0 }
      await moved!.start()
      const { address } = moved!.node.self
      await until('the others follow', () => first!.node.member(moved!.id)!.address === address && cluster.whole)
    })
  })
})

describe.concurrent('generation', () => {
  test('a clean stop is announced immediately, and leaving is permanent', async () => {
    await using(RealCluster.of(3, star), async (cluster) => {
      await cluster.start()
      await until('one cluster', () => cluster.whole)
      const [first, second, third] = cluster.hosts
      await second!.stop('pause')
      await until('it is known', () => first!.sees(second!) === 'dead')
      expect(first!.lines.join('\n')).toContain('stopped cleanly and is expected to restart')
      const pausedMs = first!.node.stateAgeMs(second!.id)!
      expect(pausedMs).toBeLessThan(first!.node.stateAgeMs(third!.id)!)
      expect(first!.node.stateAgeMs('unknown' as NodeId)).toBeNull()
      await third!.stop('leave')
      expect(first!.node.stateAgeMs(second!.id)).toBeGreaterThan(pausedMs)
      await until('it is known', () => first!.sees(third!) === 'left')
      await expect(third!.start()).rejects.toThrow('left cluster "test" permanently')
      await second!.start()
      await until('it is back', () => first!.sees(second!) === 'alive')
    })
  })

  test('payloads of all sizes arrive with and without encryption, and undeliverable ones are counted', async () => {
    for (const secrets of [[], ['s']]) {
      await using(
        RealCluster.of(2, (ports, i) => ({ ...star(ports, i), secrets })),
        async (cluster) => {
          await cluster.start()
          await until('one cluster', () => cluster.whole)
          const [a, b] = cluster.hosts
          // Include sizes that just fill a datagram before encryption.
          const sizes = [0, 1, 1_150, 1_290, 1_310, 1_330, 1_400, 65_535]
          for (const size of sizes) a!.node.sendPayload(b!.id, new Uint8Array(size).fill(size % 251))
          await until('all are there', () => b!.payloads.length === sizes.length)
          const got = b!.payloads.toSorted((x, y) => x.bytes.length - y.bytes.length)
          expect(got.map(({ bytes }) => bytes.length)).toEqual(sizes)
          expect(
            got.every(({ from, bytes }) => from === a!.id && bytes.every((byte) => byte === bytes.length % 251)),
          ).toBe(true)
          await b!.stop()
          await until('it pauses', () => a!.sees(b!) === 'dead')
          a!.node.sendPayload(b!.id, new Uint8Array(1))
          expect(a!.metric('flockmq_cluster_refused_total', { what: 'payload' })).toBe(1)
        },
      )
    }
  })

  test('listeners are notified of changes and may call the underlay', async () => {
    await using(RealCluster.of(2, star), async (cluster) => {
      const [first] = cluster.hosts
      const received: string[] = []
      let end = () => {}
      first!.before = (node) => {
        end = node.on((notice) => {
          // Ignore stalls, which a busy machine can cause.
          if (notice.type !== 'stalled') received.push(notice.type)
          if (notice.type === 'joined') node.sendPayload(notice.host.id, new Uint8Array([7]))
        })
      }
      await cluster.start()
      await until('the answer to the notice', () => cluster.hosts[1]!.payloads.length > 0)
      end()
      expect(received).toEqual(['formed', 'joined'])
      expect(
        first!.metric('flockmq_cluster_gossip_bytes_total', { transport: 'udp', direction: 'sent' }),
      ).toBeGreaterThan(0)
      expect(first!.metric('flockmq_cluster_member')).toBe(1)
    })
  })
})

test('an event caused by a listener is dispatched after all listeners have seen its cause', async () => {
  await using(RealCluster.of(1), async ({ hosts: [host] }) => {
    let stopping: Promise<void> | null = null
    host!.before = (node) =>
      node.on(({ type }) => {
        if (type === 'formed') stopping = node.stop()
      })
    await host!.start()
    await stopping
    const types = host!.notices.map(({ type }) => type).filter((type) => type !== 'stalled')
    expect(types).toEqual(['formed', 'departed'])
  })
})

describe.concurrent('disk', () => {
  test('each start persists a higher incarnation first', async () => {
    await using(RealCluster.of(1), async (cluster) => {
      const [host] = cluster.hosts
      for (let start = 1; start <= 3; start++) {
        await host!.start()
        const saved = JSON.parse(readFileSync(host!.statePath, 'utf8'))
        expect([saved.incarnation, host!.node.self.incarnation]).toEqual([start, start])
        expect(saved.cluster.id).toBe(host!.node.cluster!.id)
        await host!.stop()
      }
    })
  })

  test('a state file that is damaged or from another cluster prevents the start', async () => {
    await using(RealCluster.of(1), async (cluster) => {
      const [host] = cluster.hosts
      await host!.start()
      await host!.stop()
      host!.options = { ...host!.options, clusterName: 'another' }
      await expect(host!.start()).rejects.toThrow('belongs to cluster "test", and cluster.name is "another"')
      writeFileSync(host!.statePath, '{"format": 1, "clu')
      await expect(host!.start()).rejects.toThrow('it is damaged or from a newer version')
    })
  })

  test('a founder that cannot persist its cluster id stops without announcing it', async () => {
    const outsider = await listen()
    await using(
      RealCluster.of(1, (ports) => ({ seeds: ports.map(at) })),
      async ({ hosts: [founder] }) => {
        await founder!.start()
        rmSync(dirname(founder!.statePath), { recursive: true, force: true })
        // A founder sends the new cluster id to every node that it has seen, so let it see one.
        const hello = helloOf(outsider.address)
        await until('the founder ends', () => {
          outsider.socket.send(hello, founder!.options.port!, '127.0.0.1')
          return founder!.fatal.length > 0
        })
        founder!.up = false
        expect(founder!.fatal[0]!.message).toContain('Cannot write')
        await outsider.settled()
        expect(outsider.received.length).toBeGreaterThan(0)
        expect(outsider.received.map(({ clusterId }) => clusterId)).toEqual(outsider.received.map(() => ''))
      },
    )
    outsider.socket.close()
  })

  test('a node that never joined a cluster may change its cluster name', async () => {
    await using(
      RealCluster.of(1, () => ({ seeds: ['127.0.0.1:1'] })),
      async ({ hosts: [host] }) => {
        await host!.start()
        await host!.stop()
        host!.options = { ...host!.options, clusterName: 'another' }
        await host!.start()
        expect(host!.node.cluster).toBeNull()
      },
    )
  })
})

/** Opens a UDP socket that records the packets it receives. */
async function listen() {
  const socket = createSocket('udp4')
  const received: Packet[] = []
  let echoed = false
  socket.on('message', (bytes) => {
    const packet = decodePacket(bytes, 1_400)
    if (typeof packet === 'string') echoed = true
    else received.push(packet)
  })
  await new Promise<void>((resolve) => socket.bind(0, '127.0.0.1', resolve))
  const { port } = socket.address()
  /** Waits until all earlier packets have been received, by sending a marker to itself. */
  const settled = () => {
    socket.send('not a packet', port, '127.0.0.1')
    return until('its own packet', () => echoed)
  }
  return { socket, address: at(port) as Address, received, settled }
}

/** Returns the hello of a node without a cluster. */
function helloOf(address: Address): Uint8Array {
  const header = encodeHeader({ clusterName: 'test', clusterId: '', sender: 'outsider' as NodeId, generation: 5 })
  const hello: Hello = {
    type: 'hello',
    address,
    seq: 1,
    echo: 0,
    supports: '',
    expect: 0,
    sees: 1,
    digest: 0,
    formedAtMs: 0,
    fresh: false,
    wantsReply: true,
    known: [],
  }
  return joinPacket(header, [encodeMessage(hello)])
}
