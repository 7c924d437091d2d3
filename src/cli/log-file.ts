import { copyFile, stat, truncate } from 'node:fs/promises'

/** Size at which the log file of a background node is rotated. One previous file is kept. */
const BYTES_MAX = 64 * 1024 * 1024
const CHECK_MS = 60_000

/** Rotates the log file periodically, so that it cannot fill the disk that it shares with the data. */
export function startLogRotation(path: string): void {
  setInterval(() => void rotateLogFile(path).catch(() => {}), CHECK_MS).unref()
}

/** Copies a full log to `PATH.1` and truncates it. The writer has it open in append mode and is not interrupted. */
export async function rotateLogFile(path: string, bytesMax = BYTES_MAX): Promise<void> {
  const { size } = await stat(path)
  if (size < bytesMax) return
  // If the copy fails, as on a full disk, truncate the log anyway.
  await copyFile(path, `${path}.1`).catch(() => {})
  await truncate(path)
}
