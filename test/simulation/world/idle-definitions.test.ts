import { expect, onTestFinished, test, vi } from 'vitest'
import type { TenantId } from '../../../src/domain/ids.ts'
import { CatalogCopy } from '../../../src/kv/catalog/copy.ts'
import { BrokerWorld } from './world.ts'

const TENANTS = 40

/** Returns the stacks from which the code of definitions iterates over a collection with an entry for each tenant. */
async function scansDuring(run: () => Promise<unknown>): Promise<string[]> {
  const stacks: string[] = []
  const restores = [Map.prototype, Set.prototype].flatMap((prototype) =>
    (['keys', 'values', Symbol.iterator] as const).map((name) => {
      const original: () => unknown = prototype[name]
      Reflect.set(prototype, name, function (this: { size: number }) {
        if (this.size >= TENANTS) stacks.push(new Error().stack!.split('\n').slice(2, 4).join())
        return original.call(this)
      })
      return () => Reflect.set(prototype, name, original)
    }),
  )
  try {
    await run()
  } finally {
    for (const restore of restores) restore()
  }
  return stacks.filter((stack) => /src\/(stream|groups|kv\/(catalog|files))\/|group-member-gc|divider/.test(stack))
}

test('neither a change nor idling visits the streams and groups of other tenants', async () => {
  const it = new BrokerWorld({ seed: 1, nodes: 1 })
  it.start(it.machines[0]!)
  await it.untilReady()
  const { streams, groups } = it.up[0]!.node!.dataPlane.parts
  streams.catalog.configure({})
  groups.configure({})
  const define = async (index: number) => {
    const tenant = `t${index}` as TenantId
    await streams.catalog.create({
      tenant,
      name: 's',
      filters: ['t'],
      partitions: 1,
      retentionMs: 60_000,
      retentionBytes: 2 ** 30,
    })
    await groups.create(tenant, 'g', { filter: 't' })
    expect([streams.catalog.list(tenant).length, groups.list(tenant).length]).toEqual([1, 1])
  }
  await it.world.resolve(Promise.all(Array.from({ length: TENANTS }, (_, index) => define(index))))
  await it.world.run(3_000)
  expect(await scansDuring(() => it.world.resolve(define(TENANTS)).then(() => it.world.run(5_000)))).toEqual([])
  expect(await scansDuring(async () => streams.store.usage())).not.toEqual([])
})

test('the periodic check of members visits an unused group only once', { tags: 'long' }, async () => {
  const it = new BrokerWorld({ seed: 1, nodes: 1 })
  it.start(it.machines[0]!)
  await it.untilReady()
  const { groups } = it.up[0]!.node!.dataPlane.parts
  // This leaves out the catalog's own rounds, which change a fixed number of groups.
  const list = vi.spyOn(CatalogCopy.prototype, 'list').mockReturnValue([])
  onTestFinished(() => list.mockRestore())
  for (let index = 0; index < TENANTS; index++)
    await it.world.resolve(groups.create(`t${index}` as TenantId, 'g', { filter: 't' }))
  expect((await scansDuring(() => it.world.run(301_000))).join()).toContain('group-member-gc')
  expect(await scansDuring(() => it.world.run(301_000))).toEqual([])
})
