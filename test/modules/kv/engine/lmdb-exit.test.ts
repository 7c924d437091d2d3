import { spawnSync } from 'node:child_process'
import { dirname } from 'node:path'
import { pathToFileURL } from 'node:url'
import { expect, test } from 'vitest'
import { builtMain } from '../../../support/build.ts'
import { newDirectory } from './disk-engine.ts'

/** Writes large batches without a pause, and exits while the storage thread is most likely in a transaction. */
const SCRIPT = `
  const [, url, path] = process.argv
  import(url).then(async ({ LmdbEngine }) => {
    const engine = await LmdbEngine.open({ path })
    for (let batch = 0; ; batch++) {
      const put = (_, i) => ({ type: 'put', key: Buffer.from(batch + ' ' + i), value: Buffer.alloc(100) })
      const writes = Array.from({ length: 2000 }, put).map((write) => ({ family: 'inbox', write }))
      await engine.write({ writes, sync: true })
      if (batch === 2) setTimeout(() => { require('node:fs').writeSync(1, 'exiting'); process.exit(1) }, 20)
    }
  })
`

test('a process that exits during an LMDB write does not hang', async () => {
  const url = pathToFileURL(`${dirname(await builtMain())}/kv/engine/lmdb/engine.js`).href
  for (let run = 0; run < 4; run++) {
    const options = { timeout: 30_000, killSignal: 'SIGKILL', encoding: 'utf8' } as const
    const { error, stdout } = spawnSync(process.execPath, ['-e', SCRIPT, url, await newDirectory()], options)
    expect({ error, stdout }).toEqual({ error: undefined, stdout: 'exiting' })
  }
})
