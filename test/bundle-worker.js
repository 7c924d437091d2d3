/**
 * The entry point of a worker thread when tests run the TypeScript sources: see src/kv/engine/disk/start-worker.ts.
 * It bundles the worker named by its argument, unless the bundle is current, and then runs the bundle.
 */
import { execFileSync } from 'node:child_process'
import { createHash, randomUUID } from 'node:crypto'
import { existsSync, readdirSync, renameSync, statSync } from 'node:fs'
import { join } from 'node:path'
import { fileURLToPath, pathToFileURL } from 'node:url'

const ROOT = fileURLToPath(new URL('..', import.meta.url))
/** The folders that workers import from. */
const SOURCES = ['src/base', 'src/kv/engine', 'src/auth/hash-threads']

const entry = fileURLToPath(process.argv[2]).replace(/\.js$/, '.ts')
const hash = createHash('sha256').update(entry)
for (const folder of SOURCES) {
  for (const file of readdirSync(join(ROOT, folder), { recursive: true })) {
    hash.update(`${file} ${statSync(join(ROOT, folder, file)).mtimeMs}`)
  }
}
const bundle = join(ROOT, 'build/dev/workers', `${hash.digest('hex').slice(0, 16)}.js`)

if (!existsSync(bundle)) {
  // Several test processes may bundle at the same time, so each writes its own file and renames it.
  const partial = `${bundle}.${randomUUID()}`
  const rolldown = join(ROOT, 'node_modules/rolldown/bin/cli.mjs')
  const options = ['--platform', 'node', '--external', 'lmdb', '--external', 'rocksdb/binding.js', '--file', partial]
  execFileSync(process.execPath, [rolldown, entry, ...options], { stdio: 'pipe' })
  renameSync(partial, bundle)
}
await import(pathToFileURL(bundle).href)
