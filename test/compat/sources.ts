/** Extracts and bundles the sources of any commit, so that its simulator can run in this process. */
import { execFileSync } from 'node:child_process'
import { createHash } from 'node:crypto'
import { existsSync, mkdirSync, mkdtempSync, renameSync, writeFileSync } from 'node:fs'
import { join, resolve } from 'node:path'
import { build, type Plugin } from 'rolldown'

/** It is inside the checkout, so that the bundles find its node_modules. */
const CACHE = resolve('build/dev/commits')

/** Returns the directory with the sources. `source` is a commit, or the directory of a checkout. */
export function sourcesOf(source: string): string {
  if (existsSync(join(source, 'src'))) return resolve(source)
  const root = join(CACHE, fullIdOf(source))
  if (existsSync(root)) return root
  mkdirSync(CACHE, { recursive: true })
  const partial = mkdtempSync(`${root}-`)
  const paths = ['src', 'test', 'package.json', 'tsconfig.json', ':!*.test.ts', ':!test/compat']
  const input = execFileSync('git', ['archive', source, '--', ...paths], { maxBuffer: 1 << 28 })
  execFileSync('tar', ['-xf', '-', '-C', partial], { input })
  renameSync(partial, root)
  return root
}

/** Returns the path of the bundle. Its folder is named after its code. */
export async function bundle(input: string, plugins: Plugin[] = []): Promise<string> {
  const { output } = await build({
    input,
    platform: 'node',
    external: /^(node:|@|[\w-]+(\/|$))(?!.*\.ts$)/,
    plugins,
    write: false,
    output: { codeSplitting: false, comments: false },
  })
  const folder = join(CACHE, hashOf(output[0].code))
  const path = join(folder, 'bundle.js')
  mkdirSync(folder, { recursive: true })
  writeAtomically(path, output[0].code)
  return path
}

function fullIdOf(commit: string): string {
  try {
    return execFileSync('git', ['rev-parse', '--verify', '--quiet', `${commit}^{commit}`], { encoding: 'utf8' }).trim()
  } catch {
    throw new Error(`"${commit}" is neither a checkout nor a commit. In a shallow clone, fetch the full history.`)
  }
}

/** Several comparisons may share the cache. */
export function writeAtomically(path: string, text: string): void {
  writeFileSync(`${path}.${process.pid}`, text)
  renameSync(`${path}.${process.pid}`, path)
}

export function hashOf(text: string): string {
  return createHash('sha256').update(text).digest('hex').slice(0, 16)
}
