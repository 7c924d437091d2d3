import { join } from 'node:path'
import { packageRoot } from '../base/io/package-root.ts'

export function protoDirectory(): string {
  return join(packageRoot(), 'proto')
}
