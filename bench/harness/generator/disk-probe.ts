/** Measures the disk's current latency without the broker, to show whether a busy disk explains a slow result. */
import { closeSync, fdatasyncSync, openSync, rmSync, writeSync } from 'node:fs'
import { join } from 'node:path'

const blockBytes = 4096
const probeMs = 500

/** Times small writes with fdatasync in the directory, in microseconds. Returns an empty object if it is null. */
export function probeDisk(directory: string | null): Record<string, number> {
  if (directory === null) return {}
  const path = join(directory, 'bench-probe')
  const file = openSync(path, 'w')
  const block = Buffer.alloc(blockBytes)
  const micros: number[] = []
  try {
    for (const end = performance.now() + probeMs; performance.now() < end;) {
      const began = performance.now()
      writeSync(file, block)
      fdatasyncSync(file)
      micros.push((performance.now() - began) * 1000)
    }
  } finally {
    closeSync(file)
    rmSync(path)
  }
  micros.sort((a, b) => a - b)
  const at = (share: number) => micros[Math.min(micros.length - 1, Math.floor(micros.length * share))]!
  return { idleFdatasyncP50Us: at(0.5), idleFdatasyncP99Us: at(0.99) }
}
