import { execFileSync } from 'node:child_process'
import { existsSync, mkdirSync } from 'node:fs'
import { join } from 'node:path'
import { Installation } from './installation.ts'

export const RELEASE = 'a8d99db'

/** Returns the built release in `from`. Without `from`, builds the release from git history below `scratch`. */
export function obtainRelease(from: string | undefined, scratch: string): Installation {
  if (from !== undefined) {
    if (!existsSync(join(from, 'build/main.js'))) throw new Error(`"${from}" has no build/main.js: run npm ci there`)
    return new Installation(from)
  }
  const root = join(scratch, RELEASE)
  const archive = `${root}.tar`
  try {
    execFileSync('git', ['archive', '--output', archive, RELEASE], { stdio: 'pipe' })
  } catch (cause) {
    throw new Error(`Cannot read commit ${RELEASE} from git: fetch the full history, or pass --from DIR`, { cause })
  }
  console.log(`Building ${RELEASE}`)
  mkdirSync(root)
  execFileSync('tar', ['-xf', archive, '-C', root])
  const npm = (...args: string[]) => execFileSync('npm', args, { cwd: root, stdio: ['ignore', 'ignore', 'inherit'] })
  npm('ci', '--ignore-scripts', '--include=dev', '--no-audit', '--no-fund')
  npm('run', 'build')
  return new Installation(root)
}
