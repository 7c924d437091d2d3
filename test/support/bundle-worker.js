/**
 * The entry point of a worker thread when tests run the TypeScript sources: see support/start-source-worker.ts.
 * It bundles the worker named by its argument, unless the bundle is current, and then runs the bundle.
 */
import { existsSync, renameSync } from 'node:fs'
import { join, relative } from 'node:path'
import { fileURLToPath, pathToFileURL } from 'node:url'

const ROOT = fileURLToPath(new URL('../..', import.meta.url))
const entry = fileURLToPath(process.argv[2]).replace(/\.js$/, '.ts')
const hash = process.env.WORKER_SOURCES_HASH ?? (await import('./worker-sources.js')).hashWorkerSources()
const bundle = join(ROOT, 'build/dev/workers', `${hash}-${relative(ROOT, entry).replace(/\W/g, '-')}.js`)

if (!existsSync(bundle)) {
  const { execFileSync } = await import('node:child_process')
  // Several test processes may bundle at the same time, so each writes its own file and renames it.
  const partial = `${bundle}.${crypto.randomUUID()}`
  const rolldown = join(ROOT, 'node_modules/rolldown/bin/cli.mjs')
  const options = ['--platform', 'node', '--external', 'lmdb', '--external', 'rocksdb/binding.js', '--file', partial]
  execFileSync(process.execPath, [rolldown, entry, ...options], { stdio: 'pipe' })
  renameSync(partial, bundle)
}
await import(pathToFileURL(bundle).href)
