import { existsSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { packageRoot } from '../base/io/package-root.ts'

/** Returns the package's version. In a build, the build id follows after a `+`, to distinguish builds between two releases. */
export function version(): string {
  const root = packageRoot()
  const { version } = JSON.parse(readFileSync(join(root, 'package.json'), 'utf8')) as { version: string }
  const id = join(root, 'build', 'build-id')
  const isBuild = import.meta.dirname.startsWith(join(root, 'build')) && existsSync(id)
  return isBuild ? `${version}+${readFileSync(id, 'utf8').trim()}` : version
}
