import { readFile, realpath } from 'node:fs/promises'
import type { Logger } from '../base/logging.ts'

/** Returns the mount points in the text of /proc/self/mountinfo, which writes a space as `\040`. */
export function mountPoints(mountInfo: string): Set<string> {
  const decode = (path: string) =>
    path.replaceAll(/\\([0-7]{3})/g, (_, octal) => String.fromCharCode(Number.parseInt(octal, 8)))
  return new Set(mountInfo.split('\n').flatMap((line) => line.split(' ').slice(4, 5).map(decode)))
}

/**
 * Warns about each reloadable file that is a mount point. A single-file mount (Docker `-v file:file`, Kubernetes `subPath`) is
 * bound to one inode, so the node never sees a replacement, which is how `flockmq passwd` and most editors save. Linux only.
 */
export async function warnAboutFileMounts(paths: readonly (string | null)[], logger: Logger): Promise<void> {
  const mounts = mountPoints(await readFile('/proc/self/mountinfo', 'utf8').catch(() => ''))
  for (const path of new Set(paths)) {
    if (path === null || !mounts.has(await realpath(path).catch(() => path))) continue
    logger.warn(
      { path },
      'File is a single-file bind mount, so replacing it has no effect until a restart: mount its directory instead',
    )
  }
}
