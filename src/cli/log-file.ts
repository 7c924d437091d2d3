import { copyFile, stat, truncate } from 'node:fs/promises'

/** The log of a node in the background has no more; as much of what came before is kept beside it. */
const BYTES_MAX = 64 * 1024 * 1024
const LOOK_MS = 60_000

/** Keeps the log from filling the disk that it shares with all data, for as long as this process runs. */
export function boundLogFile(path: string): void {
  setInterval(() => void turnLogFile(path).catch(() => {}), LOOK_MS).unref()
}

/** Empties a log that is full, and keeps what was in it as `PATH.1`. Whoever writes to it, at its end, goes on. */
export async function turnLogFile(path: string, bytesMax = BYTES_MAX): Promise<void> {
  const { size } = await stat(path)
  if (size < bytesMax) return
  // On a full disk nothing of it is kept.
  await copyFile(path, `${path}.1`).catch(() => {})
  await truncate(path)
}
