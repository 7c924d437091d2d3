import { copyFile, stat, truncate } from 'node:fs/promises'

/** Size at which the log file of a background node is rotated. One previous file is kept. */
const BYTES_MAX = 64 * 1024 * 1024
const CHECK_MS = 60_000

/** Rotates the log file periodically, so that it cannot fill the disk that also holds the broker's data. */
export function startLogRotation(path: string): void {
  setInterval(() => void rotateLogFile(path).catch(() => {}), CHECK_MS).unref()
}

/**
 * If the log file has reached `bytesMax`, copies it to `PATH.1` and truncates it. Logging continues undisturbed,
 * because the file is open in append mode.
 */
export async function rotateLogFile(path: string, bytesMax = BYTES_MAX): Promise<void> {
  const { size } = await stat(path)
  if (size < bytesMax) return
  // Ignore a failure to copy the log file, for example on a full disk. The file must still be truncated to free space.
  await copyFile(path, `${path}.1`).catch(() => {})
  await truncate(path)
}
