import { readdirSync, writeFileSync } from 'node:fs'
import { basename, join } from 'node:path'
import { expect, test } from 'vitest'
import { using } from '../../support/fleet.ts'
import type { NodeProcess } from '../../support/node-process.ts'
import { until } from '../../support/wait.ts'

/** Damages the file from which RocksDB opens its database. */
function breakStore({ data }: NodeProcess): void {
  const files = readdirSync(data, { recursive: true, encoding: 'utf8' })
  for (const file of files.filter((each) => basename(each) === 'CURRENT')) writeFileSync(join(data, file), 'damaged')
}

test('after a power cut, a node names the two that are off, and is not ready while they are in standby', {
  tags: 'long',
}, async () => {
  await using(
    async (fleet) => {
      const [first, ...others] = (await fleet.addPeers(3)) as [NodeProcess, NodeProcess, NodeProcess]
      await fleet.startAll()
      await fleet.replicated(3)
      const ids = new RegExp((await first.members()).members.flatMap(({ id, self }) => (self ? [] : id)).join('|'))
      await fleet.kill()
      await first.start()
      const reportsUnready = (reason: string) =>
        until(async () => {
          const response = await first.fetch('GET', '/readyz')
          expect([response.status, await response.text()]).toEqual([503, expect.stringContaining(reason)])
        })
      await reportsUnready('(down: n2, n3)')
      for (const { stdout, stderr } of await Promise.all(
        ['status', 'ranges', 'doctor'].map((each) => first.run(each)),
      )) {
        expect(stdout + stderr).toContain('n3')
        expect(stdout + stderr).not.toMatch(ids)
      }
      expect((await first.members()).members.map(({ name }) => name)).toEqual(['n1', 'n2', 'n3'])
      expect(first.output.replaceAll(/ host=\S+/g, '')).not.toMatch(ids)

      others.forEach(breakStore)
      await Promise.all(others.map((node) => node.spawn()))
      await reportsUnready('cannot reach n2 in standby, n3 in standby')
    },
    { engine: 'rocksdb' },
  )
})
