/** Divides test files into shards and batches. A file is `{ path, stage, seconds }`. */

/** One run of Vitest takes about this long, so that its start costs little and a time limit is checked often. */
const BATCH_SECONDS = 300

/** Returns shard number `shard`, counted from 1. It does not depend on results, so all machines agree on the shards. */
export function shardOf(files, shard, shards) {
  const parts = Array.from({ length: shards }, () => ({ seconds: 0, files: new Set() }))
  for (const file of longestFirst(files)) {
    const shortest = parts.reduce((a, b) => (b.seconds < a.seconds ? b : a))
    shortest.seconds += file.seconds
    shortest.files.add(file)
  }
  return files.filter((file) => parts[shard - 1].files.has(file))
}

/** Returns the next files to run together: the longest of the first file's stage, and others of it that fit the time. */
export function nextBatch(files, secondsLeft, cores) {
  const { stage } = files[0]
  let capacity = Math.min(secondsLeft, BATCH_SECONDS) * (stage === 'processes' ? 1 : cores)
  const batch = []
  for (const file of longestFirst(files.filter((each) => each.stage === stage))) {
    if (batch.length > 0 && file.seconds > capacity) continue
    batch.push(file)
    capacity -= file.seconds
  }
  return batch
}

function longestFirst(files) {
  return files.toSorted((a, b) => b.seconds - a.seconds || (a.path < b.path ? -1 : 1))
}
