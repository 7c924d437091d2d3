import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterAll, expect, test } from 'vitest'
import { loadConfig } from '../../../src/config/index.ts'

const root = mkdtempSync(join(tmpdir(), 'flockmq-data-path-'))
afterAll(() => rmSync(root, { recursive: true }))
for (const name of ['full', 'full-2', 'damaged/store']) mkdirSync(join(root, name), { recursive: true })
for (const name of ['full', 'full-2']) writeFileSync(join(root, name, 'flockmq.json'), '{}')

const KEPT = 'already holds'
test.for([
  { offered: 'new', used: 'new' },
  { offered: 'full', used: 'full' },
  { offered: 'new', file: 'full', used: 'full' },
  { offered: 'new', file: 'new/data', used: 'new/data' },
  { offered: 'full', file: 'full/', used: 'full' },
  { offered: 'full', file: 'new', used: 'full', warning: KEPT },
  { offered: 'full', file: 'full-2', used: 'full', warning: KEPT },
  { offered: 'full', file: `\${UNSET}`, used: 'full', warning: KEPT },
  { offered: 'damaged', file: 'new', used: 'damaged', warning: KEPT },
  { offered: 'full', variable: 'full-2', used: 'full-2' },
  { offered: 'full', file: 'full-2', flag: 'new', used: 'new' },
  { variable: 'new', file: 'new-2', used: 'new' },
  { variable: 'new', file: 'full', used: 'new', warning: 'is not used, because FLOCKMQ_NODE_DATA' },
])('selects the data directory: %j', ({ offered, file, variable, flag, used, warning }) => {
  const { config, warnings } = loadConfig({
    file: null,
    objects: file ? [{ node: { data: join(root, file) } }] : [],
    settings: flag ? [`node.data=${join(root, flag)}`] : [],
    environment: {
      ...(offered && { FLOCKMQ_DEFAULT_DATA: join(root, offered) }),
      ...(variable && { FLOCKMQ_NODE_DATA: join(root, variable) }),
    },
    machine: { hostName: 'host', memoryBytes: 8 * 2 ** 30, cores: 4 },
  })
  expect(config.node.data).toBe(join(root, used))
  expect(warnings).toEqual(warning ? [expect.stringContaining(warning)] : [])
})
