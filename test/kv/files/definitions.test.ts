import { describe, expect, test } from 'vitest'
import type { Gate } from '../../../src/cluster/feature-gates.ts'
import { decodeFileRecord, encodeFileRecord, valuesInForce } from '../../../src/kv/files/records.ts'
import { GATE_HOLD } from '../../../src/kv/meta/index.ts'
import type { NodeId } from '../../../src/model/ids.ts'
import { storedValues } from '../../../src/node/settings/in-force.ts'
import { StoredTenantIndex } from '../../../src/node/settings/stored-index.ts'
import { FakeCluster } from '../../connectors/manager/cluster.ts'
import { type File, type FileNode, KINDS, type Kind } from './kinds.ts'

const OLD: File = { edition: 1, limit: 1_000 }
const NEW: File = { ...OLD, edition: 2 }

/** Starts the nodes a, b and c together, with the file {@link OLD}. */
async function threeNodes(kind: Kind, closed: Gate[] = []) {
  const cluster = new FakeCluster(closed)
  const nodes: Record<string, FileNode> = {}
  for (const name of 'abc') nodes[name] = kind.start(cluster, name, OLD)
  await cluster.run()
  return {
    cluster,
    nodes,
    stored(part: keyof File = 'edition'): number {
      const [setting] = cluster.state.settings.get(kind.section)!.values()
      return Number(kind[part]!.exec(Buffer.from(setting!.value).toString())![1])
    },
    async start(name: string, file: File) {
      await nodes[name]?.stop()
      nodes[name] = kind.start(cluster, name, file)
      await cluster.run()
    },
    async reload(name: string, file: File) {
      nodes[name]!.reload(file)
      await cluster.run()
    },
    async remove(name: string) {
      await nodes[name]!.stop()
      cluster.apply({ type: 'gone', gone: { host: name as NodeId, goneMs: 0 } })
      await cluster.run()
    },
  }
}

describe.each(KINDS)('$section', (kind) => {
  test('an edit in two of three files survives a restart and a reload of the third', async () => {
    const { cluster, nodes, start, reload, stored } = await threeNodes(kind)
    await start('a', NEW)
    expect(stored()).toBe(2)
    await reload('b', NEW)
    const { revision } = cluster.state
    await start('c', OLD)
    await reload('c', OLD)
    expect([stored(), cluster.state.revision, nodes.c!.pending()]).toEqual([2, revision, []])
    expect([nodes.a!.warnings().length, nodes.c!.warnings().length]).toEqual([0, 1])
    const differences = valuesInForce(cluster.state).filter(({ differing }) => differing.length > 0)
    expect(differences).toMatchObject([{ origin: 'a', differing: ['c'], waiting: null }])
    expect(JSON.stringify(differences)).not.toContain('sha256')
  })

  test('an outdated file refuses no publishes, even without a quorum', async () => {
    const { cluster, nodes, start, reload } = await threeNodes(kind)
    await reload('a', NEW)
    cluster.hasMetaQuorum = false
    for (const name of ['c', 'new']) {
      await start(name, OLD)
      expect(nodes[name]!.pending().flatMap(({ filters }) => filters)).toEqual([])
    }
  })

  test("a new node's file is no edit, but is in force once the other nodes are removed", async () => {
    const { cluster, start, remove, stored } = await threeNodes(kind)
    await start('d', NEW)
    await start('d', NEW)
    for (const name of 'abc') {
      expect(stored()).toBe(1)
      await remove(name)
    }
    expect(stored()).toBe(2)
    expect([...cluster.state.settings.get('files-reported')!.keys()]).toEqual([expect.stringMatching(/\/d$/)])
  })

  test('concurrent edits settle on one of them', async () => {
    const { cluster, nodes, reload, stored } = await threeNodes(kind)
    nodes.a!.reload(NEW)
    await reload('b', { ...OLD, edition: 3 })
    const { revision } = cluster.state
    await cluster.run(5_000)
    expect([stored() > 1, cluster.state.revision]).toEqual([true, revision])
  })

  test('nothing is recorded before the gate opens, and the first start after the upgrade undoes nothing', async () => {
    const { cluster, start, reload, stored } = await threeNodes(kind, ['stored-settings'])
    await reload('a', NEW)
    await start('c', OLD)
    expect([stored(), ...cluster.state.settings.keys()]).toEqual([2, kind.section])
    cluster.apply({ type: 'gate', gate: 'stored-settings' })
    await start('b', OLD)
    expect(stored()).toBe(2)
    await start('a', OLD)
    expect(stored()).toBe(1)
  })
})

describe.each(KINDS.filter(({ limit }) => limit !== null))('limits of $section', (kind) => {
  test('a higher one applies immediately, without the outdated rest of its file', async () => {
    const { reload, stored } = await threeNodes(kind)
    await reload('a', NEW)
    await reload('c', { ...OLD, limit: 2_000 })
    expect([stored(), stored('limit')]).toEqual([2, 2_000])
  })

  test('a lower one waits for a node that is down, until that is removed', async () => {
    const { cluster, nodes, reload, remove, stored } = await threeNodes(kind)
    await nodes.c!.stop()
    nodes.c!.stop = () => {}
    await reload('a', { ...NEW, limit: 10 })
    await reload('b', { ...NEW, limit: 10 })
    const waiting = () => valuesInForce(cluster.state).flatMap((each) => each.waiting ?? [])
    expect([stored(), stored('limit'), waiting()]).toEqual([2, 1_000, [{ value: 10, nodes: ['c'] }]])
    await remove('c')
    expect([stored('limit'), waiting()]).toEqual([10, []])
  })

  test('a command applies a waiting one and nothing else, and the returning node does not undo it', async () => {
    const { cluster, nodes, reload, start, stored } = await threeNodes(kind)
    const [high, low] = [
      { ...OLD, limit: 900_000 },
      { ...OLD, limit: 600_000 },
    ]
    const update = async (file: File) => {
      const outcome = nodes.b!.update!(file).then(() => 'done', String)
      await cluster.run()
      return outcome
    }
    const status = () =>
      storedValues({ state: cluster.state, nameOf: String } as never, new StoredTenantIndex({ watch: () => () => {} }))
        .stored[0]!.message
    for (const name of 'cba') await reload(name, high)
    await nodes.c!.stop()
    nodes.c!.stop = () => {}
    expect(await update(low)).toContain('is defined in')
    await reload('a', low)
    expect(status()).toContain(`or run \`flockmq ${kind.section} update one `)
    expect(await update({ ...low, limit: 500_000 })).toContain('is defined in')
    expect(await update({ ...low, edition: 2 })).toContain('is defined in')
    expect(await update(low)).toBe('done')
    await start('c', high)
    expect(stored('limit')).toBe(low.limit)
    expect(status()).toContain('is 600000, from the file of a. The file differs on b, c')
  })

  test('while the gates are held, a start waits for gossip, and changes a value only once', async () => {
    const { cluster, start, stored } = await threeNodes(kind, ['stored-settings'])
    cluster.apply({ type: 'setting', setting: { ...GATE_HOLD, value: Uint8Array.of(1), version: 1 } })
    cluster.filesAgree = false
    await start('a', { ...NEW, limit: 10 })
    expect([stored(), stored('limit')]).toEqual([1, 1_000])
    cluster.filesAgree = true
    for (const listener of cluster.onFilesChanged) listener()
    await cluster.run(5_000)
    expect([stored(), stored('limit')]).toEqual([2, 10])
  })
})

test('the stored bytes are frozen, and a damaged record counts as missing', () => {
  const text = '{"value":{"x":2},"origins":{"x":"a"},"files":{"a":{"x":2},"b":{"x":1}},"waiting":{"b":{"x":["a"]}}}'
  expect(encodeFileRecord(decodeFileRecord(Buffer.from(text))!).toString()).toBe(text)
  for (const damaged of ['', 'null', '{}', text.replace('{"x":1}', '1')])
    expect(decodeFileRecord(Buffer.from(damaged))).toBeNull()
})
