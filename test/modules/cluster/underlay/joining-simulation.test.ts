import { describe, expect, test } from 'vitest'
import type { NodeProfile } from '../../../../src/cluster/underlay/core/index.ts'
import { seeds } from '../../../simulation/simulator/seeds.ts'
import { SimCluster, type SimClusterOptions, type SimHost } from './sim-cluster.ts'

const idOf = (host: SimHost) => host.underlay.cluster?.id ?? null
const typesOf = (host: SimHost) => host.events.map(({ event }) => event.type)

function wipe(host: SimHost): void {
  host.crash()
  host.wipe()
  host.events.length = 0
}

describe.each(seeds(4, 1))('seed %i', (seed) => {
  const network = { lossPercent: (seed % 2) * 10, duplicatePercent: 5 }

  describe("a second cluster's node on the address of a former member", () => {
    /** Nodes 0 to 2 form a cluster. Then node 2 is emptied, and gets the seeds `own`, as do nodes 3 and 4. */
    function reuseAddress(own: readonly number[], expected: number) {
      let isReused = false
      const options: SimClusterOptions = {
        seed,
        network,
        hosts: 5,
        expect: 3,
        seeds: (i) => (!isReused ? [0, 1, 2] : i < 2 ? [0, 1] : own),
      }
      const cluster = new SimCluster(options)
      for (const host of cluster.hosts.slice(0, 3)) host.start()
      expect(cluster.until(() => cluster.whole, 30_000)).not.toBeNull()
      const [first, , reused] = cluster.hosts as [SimHost, SimHost, SimHost]
      wipe(reused)
      isReused = true
      options.expect = expected
      cluster.run(5_000)
      reused.start()
      cluster.run(90_000)
      expect(reused.underlay.counters.foreignCluster).toBeGreaterThan(0)
      expect(typesOf(reused)).toContain('ignored-cluster')
      return { cluster, first, reused }
    }

    test('waits for its own peers, and founds a cluster with them', () => {
      const { cluster, first, reused } = reuseAddress([2, 3, 4], 3)
      expect(idOf(reused)).toBeNull()
      const second = cluster.hosts.slice(2)
      for (const host of second.slice(1)) host.start()
      cluster.run(60_000)
      expect(second.map(idOf)).toEqual(second.map(() => idOf(reused)))
      expect([null, idOf(first)]).not.toContain(idOf(reused))
    })

    test('stays out while its name resolves only to itself', () => {
      expect(idOf(reuseAddress([2], 3).reused)).toBeNull()
    })

    test('keeps the cluster that it founds alone', () => {
      const { first, reused } = reuseAddress([2], 0)
      expect([null, idOf(first)]).not.toContain(idOf(reused))
    })
  })

  describe('three storage nodes and two without a storage role', () => {
    function split(options: Partial<SimClusterOptions> = {}, nameOf = (i: number) => `s${i}`) {
      const profile = (i: number): NodeProfile =>
        i === 3 || i === 4 ? { kind: 'stateless' } : { kind: 'storage', name: nameOf(i) }
      const cluster = new SimCluster({
        seed,
        network,
        hosts: 8,
        expect: 5,
        seeds: () => [0, 1, 2, 3, 4],
        profile,
        ...options,
      })
      const [storage, clients, spare] = [cluster.hosts.slice(0, 3), cluster.hosts.slice(3, 5), cluster.hosts.slice(5)]
      const names = new Map<string, string>(storage.map(({ id, index }) => [id, nameOf(index)]))
      for (const host of [...storage, ...clients]) host.start()
      for (const { loop } of clients) {
        loop.on((notice) => {
          if (!('host' in notice)) return
          const nodes = loop.members().filter(({ id }) => names.has(id))
          loop.setStorageNodes(
            nodes.map(({ id, state, address }) => ({
              name: names.get(id)!,
              address: state === 'dead' ? null : address,
            })),
          )
        })
      }
      expect(cluster.until(() => cluster.whole, 60_000)).not.toBeNull()
      return { cluster, storage, clients, spare, old: idOf(clients[0]!) }
    }

    test.each([
      ['all are seeds', {}],
      ['only storage nodes are expected', { expect: 3 }],
    ])('after the loss of all storage, a new cluster forms and the others report it: %s', (_, options) => {
      const { cluster, storage, clients, old } = split(options)
      for (const host of storage) wipe(host)
      for (const host of storage) host.start()
      expect(cluster.until(() => storage.every((host) => idOf(host) !== null), 90_000)).not.toBeNull()
      cluster.run(120_000)
      expect(new Set(storage.map(idOf)).size).toBe(1)
      expect(idOf(storage[0]!)).not.toBe(old)
      expect(clients.map(({ loop }) => loop.isStorageLost)).toEqual([true, true])
      expect(typesOf(clients[0]!)).toContain('storage-lost')

      // The first one must not return to the old cluster through the second.
      for (const host of clients) {
        wipe(host)
        host.start()
        expect(cluster.until(() => idOf(host) !== null, 30_000)).not.toBeNull()
        expect(idOf(host)).toBe(idOf(storage[0]!))
      }
    })

    test.each([
      ['have other names', (i: number) => `s${i}`, 3],
      ['share one name with them, but are fewer', () => 'host', 2],
    ])('during an outage of the storage, empty nodes that %s wait, and join when it ends', (_, nameOf, count) => {
      const { cluster, storage, clients, spare, old } = split({ expect: 3 }, nameOf)
      for (const host of storage) host.crash()
      const added = spare.slice(0, count)
      for (const host of added) host.start()
      // Make them find each other, as a DNS name for all of them would.
      const addresses = [...clients, ...added].map(({ address }) => address)
      cluster.run(
        90_000,
        () => added.forEach((host) => void host.step({ type: 'seeds', addresses, complete: true })),
        100,
      )
      expect(added.map(idOf)).toEqual(added.map(() => null))
      expect(added[0]!.events.at(-1)!.event).toMatchObject({ reason: 'storage-down' })
      expect(clients.map(({ loop }) => loop.isStorageLost)).toEqual([false, false])
      storage[0]!.start()
      expect(cluster.until(() => added.every((host) => idOf(host) === old), 60_000)).not.toBeNull()
    })

    test('two emptied storage nodes wait for the third, which is only down', () => {
      const { cluster, storage, old } = split({ expect: 3 })
      const [kept, ...emptied] = storage as [SimHost, SimHost, SimHost]
      kept.crash()
      for (const host of emptied) wipe(host)
      for (const host of emptied) host.start()
      cluster.run(90_000)
      expect(emptied.map(idOf)).toEqual([null, null])
      kept.start()
      expect(cluster.until(() => cluster.whole, 60_000)).not.toBeNull()
      expect(idOf(emptied[0]!)).toBe(old)
    })

    test('a node whose only seed has no storage role joins through a storage node', () => {
      const { cluster, spare, old } = split({ expect: 0, seeds: (i) => (i === 0 ? [] : i < 5 ? [0] : [3]) })
      spare[0]!.start()
      expect(cluster.until(() => idOf(spare[0]!) === old, 30_000)).not.toBeNull()
    })

    test('an emptied founder without seeds keeps its new cluster', () => {
      const { cluster, storage, old } = split({ expect: 0, seeds: (i) => (i === 0 ? [] : [0]) })
      for (const host of storage) wipe(host)
      storage[0]!.start()
      cluster.run(60_000)
      expect([null, old]).not.toContain(idOf(storage[0]!))
    })
  })
})
