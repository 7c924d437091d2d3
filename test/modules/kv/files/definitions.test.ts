import { describe, expect, test } from 'vitest'
import { ALL_GATES, type Gate } from '../../../../src/cluster/feature-gates.ts'
import { NO_BACKLOG_LIMITS } from '../../../../src/connectors/options.ts'
import type { NodeId } from '../../../../src/domain/ids.ts'
import { FORMER_SIZE_LIMIT, NO_SIZE_LIMIT } from '../../../../src/domain/stream-size-limit.ts'
import { applyAgreedValues } from '../../../../src/features/config/agreed/agreed-values.ts'
import { agreedChanges, soleValues, storedValues } from '../../../../src/features/config/agreed/in-force.ts'
import { MetaSettings } from '../../../../src/kv/controller/meta-settings.ts'
import { decodeFileRecord, encodeFileRecord, valuesInForce } from '../../../../src/kv/files/records.ts'
import { GATE_HOLD } from '../../../../src/kv/meta/index.ts'
import { StoredTenantIndex } from '../../../../src/runtime/settings/stored-index.ts'
import { FakeCluster } from '../../connectors/manager/cluster.ts'
import { type File, type FileNode, KINDS, type Kind, queuedJobs } from './kinds.ts'

const OLD: File = { edition: 1, limit: 1_000 }
const NEW: File = { ...OLD, edition: 2 }

/** Starts the nodes a, b and c together, with the file {@link OLD}. */
async function threeNodes(kind: Kind, closed: Gate[] = []) {
  const cluster = new FakeCluster(closed)
  const nodes: Record<string, FileNode> = {}
  const register = (name: string) =>
    cluster.state.members.set(name as NodeId, { host: name, features: ALL_GATES } as never)
  const parts = { state: cluster.state, nameOf: String } as never
  for (const name of 'abc') {
    register(name)
    nodes[name] = kind.start(cluster, name, OLD)
  }
  await cluster.run()
  return {
    cluster,
    nodes,
    stored(part: keyof File = 'edition'): number {
      const [setting] = cluster.state.settings.get(kind.section)!.values()
      return Number(kind[part]!.exec(Buffer.from(setting!.value).toString())![1])
    },
    changes: () => agreedChanges(parts),
    sole: (name: string) => soleValues(name, parts),
    disputed() {
      const { stored } = storedValues(parts, new StoredTenantIndex({ watch: () => () => {} }))
      return stored.flatMap(({ differing, message }) => (differing.length > 0 ? message : []))
    },
    async applyAgreed() {
      const count = applyAgreedValues(new MetaSettings(cluster, cluster.clock))
      await cluster.run()
      return count
    },
    async stop(name: string) {
      await nodes[name]!.stop()
      nodes[name]!.stop = () => {}
      cluster.stopped.add(name)
      for (const listener of cluster.onFilesChanged) listener()
      await cluster.run()
    },
    async start(name: string, file: File) {
      register(name)
      await nodes[name]?.stop()
      nodes[name] = kind.start(cluster, name, file)
      await cluster.run()
    },
    async reload(name: string, file: File) {
      nodes[name]!.reload(file)
      await cluster.run()
    },
    /** Stops all nodes, and deletes the records of their files, which releases up to 0.5.0 did not store. */
    async asEarlierRelease() {
      for (const node of Object.values(nodes)) {
        await node.stop()
        node.stop = () => {}
      }
      for (const section of cluster.state.settings.keys())
        if (section !== kind.section) cluster.state.settings.delete(section)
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

  test('the removal of the only node with an edit changes nothing, until a command applies the other files', async () => {
    const { reload, start, remove, stored, sole, disputed, changes, applyAgreed } = await threeNodes(kind)
    await reload('a', NEW)
    await start('d', OLD)
    expect([sole('a'), sole('b'), await applyAgreed()]).toEqual([[expect.stringContaining(' stays ')], [], 0])
    await remove('a')
    for (const name of 'be') await start(name, OLD)
    expect([stored(), disputed()]).toEqual([2, [expect.stringMatching(/All files have .*`flockmq config apply`/)]])
    expect(changes()).toEqual([expect.stringMatching(/ is .*, and all files have /)])
    expect([await applyAgreed(), stored(), disputed(), changes()]).toEqual([1, 1, [], []])
  })

  test("a new node's new value applies once the running nodes agree", async () => {
    const { cluster, start, stop, remove, stored } = await threeNodes(kind)
    await start('d', NEW)
    await start('d', NEW)
    await remove('a')
    await start('e', NEW)
    await remove('d')
    await stop('b')
    expect(stored()).toBe(1)
    await stop('c')
    expect(stored()).toBe(2)
    expect([...cluster.state.settings.get('files-reported')!.keys()].map((key) => key.at(-1))).toEqual([...'bce'])
  })

  test('a replacement with the old file undoes nothing while another node runs', async () => {
    const { reload, start, remove, stored } = await threeNodes(kind)
    for (const name of 'abc') await reload(name, NEW)
    await remove('a')
    await start('d', OLD)
    expect(stored()).toBe(2)
  })

  test('a file that differed before the upgrade is no edit', async () => {
    const { asEarlierRelease, reload, start, remove, stored } = await threeNodes(kind)
    await reload('a', NEW)
    await asEarlierRelease()
    await start('a', NEW)
    for (const name of 'bc') await start(name, OLD)
    await remove('a')
    expect(stored()).toBe(2)
  })

  test('concurrent edits settle on one of them', async () => {
    const { cluster, nodes, reload, stored } = await threeNodes(kind)
    nodes.a!.reload(NEW)
    await reload('b', { ...OLD, edition: 3 })
    const { revision } = cluster.state
    await cluster.run(5_000)
    expect([stored() > 1, cluster.state.revision]).toEqual([true, revision])
  })

  test('the first start after the upgrade undoes nothing', async () => {
    const { asEarlierRelease, start, reload, stored } = await threeNodes(kind)
    await reload('a', NEW)
    await asEarlierRelease()
    await start('c', OLD)
    expect(stored()).toBe(2)
    await start('a', NEW)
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

  test('a higher one stays when its node is removed', async () => {
    const { reload, remove, stored } = await threeNodes(kind)
    await reload('a', { ...OLD, limit: 2_000 })
    await remove('a')
    expect(stored('limit')).toBe(2_000)
  })

  test("a new node's lower one waits for stopped nodes, and for running ones that keep even less", async () => {
    const { reload, start, stop, remove, stored, sole } = await threeNodes(kind)
    await reload('a', { ...OLD, limit: 2_000 })
    await start('d', { ...OLD, limit: 1_500 })
    await stop('a')
    expect(sole('a')).toEqual([expect.stringContaining('stays 2000, until the waiting change to 1500')])
    await remove('a')
    await stop('b')
    expect(stored('limit')).toBe(2_000)
    await stop('c')
    expect(stored('limit')).toBe(1_500)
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
})

test("an option that is removed from a group returns to the tenant's setting", async () => {
  const { reload, start, stored, disputed } = await threeNodes(KINDS.find(({ section }) => section === 'groups')!)
  const omitted = { edition: 1, limit: null as never }
  await reload('a', omitted)
  expect(stored('limit')).toBe(1_000_000)
  for (const name of 'bc') await reload(name, omitted)
  for (const name of 'ab') await reload(name, { ...OLD, limit: 2_000_000 })
  await reload('a', omitted)
  await start('c', omitted)
  expect(stored('limit')).toBe(2_000_000)
  await reload('b', omitted)
  expect([stored('limit'), disputed()]).toEqual([1_000_000, []])
})

test("a group's limit of 0 applies at once, and a lower one only when all files have it", async () => {
  const { reload, stored } = await threeNodes(KINDS.find(({ section }) => section === 'groups')!)
  await reload('a', { ...OLD, limit: 0 })
  expect(stored('limit')).toBe(0)
  for (const name of 'bc') await reload(name, { ...OLD, limit: 0 })
  for (const name of 'ab') await reload(name, { ...OLD, limit: 500 })
  expect(stored('limit')).toBe(0)
  await reload('c', { ...OLD, limit: 500 })
  expect(stored('limit')).toBe(500)
})

test.each([
  ['streams', 'retentionBytes', FORMER_SIZE_LIMIT, NO_SIZE_LIMIT],
  ['connectors', 'messagesMax', 1_000_000, NO_BACKLOG_LIMITS.messagesMax],
])('%s in a file keep their former default %s until its gate opens', async (section, field, former, none) => {
  const { cluster, nodes, reload, start, stored, disputed } = await threeNodes(
    { ...KINDS.find((kind) => kind.section === section)!, limit: new RegExp(`"${field}":(\\d+)`) },
    ['lifted-limits'],
  )
  const withLimit = (limit: number): File =>
    section === 'streams' ? { ...OLD, options: { [field]: limit } } : { ...OLD, limit }
  for (const name of 'abc') await reload(name, withLimit(former))
  for (const name of 'abc') await start(name, withLimit(none))
  await reload('a', { ...withLimit(none), edition: 2 })
  expect([stored(), stored('limit'), nodes.a!.pending(), nodes.a!.warnings()]).toEqual([2, former, [], []])
  await reload('a', withLimit(none))
  await start('d', withLimit(none))
  expect([stored('limit'), nodes.d!.warnings(), disputed()]).toEqual([former, [], []])
  cluster.apply({ type: 'gate', gate: 'lifted-limits' })
  await cluster.run()
  expect([stored('limit'), disputed()]).toEqual([none, []])
})

describe("a group's options", () => {
  const kind = KINDS.find(({ section }) => section === 'groups')!
  const recordIn = ({ state }: FakeCluster) => Buffer.from(state.setting('groups', 'default/one')!.value).toString()

  test('turn the pause on again when they leave the file', async () => {
    const { cluster, reload, disputed } = await threeNodes(kind)
    await reload('a', { ...OLD, options: { deadLetterPause: false } })
    expect(recordIn(cluster)).toContain('"deadLetterPause":false')
    await reload('a', OLD)
    expect([recordIn(cluster).includes('deadLetterPause'), disputed()]).toEqual([false, []])
  })

  test.each([['lifted-limits', { bytesMax: 0 }]] as const)(
    'wait for the gate %s, and name it',
    async (gate, options) => {
      const { cluster, nodes, reload, stored } = await threeNodes(kind, [gate])
      cluster.apply({ type: 'setting', setting: { ...GATE_HOLD, value: Uint8Array.of(1), version: 1 } })
      await reload('a', { ...NEW, options })
      expect(nodes.a!.pending()).toMatchObject([{ problem: expect.stringContaining(`"${gate}"`) }])
      cluster.apply({ type: 'gate', gate })
      await cluster.run(30_000)
      expect([stored(), nodes.a!.pending()]).toEqual([2, []])
    },
  )

  test('that only one file has removed count as its own values', async () => {
    const { reload, sole, disputed } = await threeNodes(kind)
    for (const name of 'abc') await reload(name, { ...OLD, options: { orderKey: 'topic' } })
    await reload('c', OLD)
    expect([sole('c'), sole('a')]).toEqual([['groups.one.orderKey stays none'], []])
    expect(disputed()).toEqual([expect.stringContaining('from the file of c. The file differs on a, b:')])
  })

  test('keep a removed limit while that would drop jobs, and delay no other edit', async () => {
    const { cluster, nodes, reload, start, stored, disputed } = await threeNodes(kind)
    const options = { dropPolicy: 'oldest' }
    const omitted = { edition: 2, limit: null as never, options }
    for (const name of 'abc') await reload(name, { ...OLD, limit: 2_000_000, options })
    queuedJobs.set(cluster, 1_500_000)
    for (const name of 'abc') await reload(name, omitted)
    await start('c', omitted)
    const waits = [expect.stringMatching(/messagesMax.* waits, because it would drop jobs/)]
    expect([stored(), stored('limit'), nodes.c!.pending()]).toEqual([2, 2_000_000, []])
    expect([nodes.c!.warnings(), disputed()]).toEqual([waits, waits])
    queuedJobs.delete(cluster)
    await reload('a', omitted)
    expect([stored('limit'), nodes.c!.warnings(), disputed()]).toEqual([1_000_000, [], []])
  })
})

test('rules that no file has any more stay, until a command removes them', async () => {
  const kind = KINDS.find(({ section }) => section === 'configured-rules')!
  const { cluster, start, remove, stored, disputed, applyAgreed } = await threeNodes(kind)
  await start('d', { ...OLD, edition: 0 })
  for (const name of 'abc') await remove(name)
  expect([stored(), disputed()]).toEqual([1, [expect.stringContaining('All files omit it')]])
  await applyAgreed()
  expect([kind.section, 'files:rules'].map((section) => cluster.state.settings.get(section)?.size ?? 0)).toEqual([0, 0])
})

test('the stored bytes are frozen, and a damaged record counts as missing', () => {
  const text = '{"value":{"x":2},"origins":{"x":"a"},"files":{"a":{"x":2},"b":{"x":1}},"waiting":{"b":{"x":["a"]}}}'
  expect(encodeFileRecord(decodeFileRecord(Buffer.from(text))!).toString()).toBe(text)
  for (const damaged of ['', 'null', '{}', text.replace('{"x":1}', '1')])
    expect(decodeFileRecord(Buffer.from(damaged))).toBeNull()
})
