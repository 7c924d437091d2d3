import { compareBytes } from '../bytes.ts'
import { BATCH_HEADER_BYTES, PUT, viewOf, type Write, writesOf } from '../disk/layout.ts'

/**
 * Finds the keys that a deleteRange must remove although they are not stored yet, because they were put earlier in the
 * same group commit. A replica that catches up has many thousands of both in one group, so the keys are sorted once.
 */
export class GroupPuts {
  readonly #group: Uint8Array
  readonly #keysByFamily = new Map<number, Uint8Array[]>()

  constructor(group: Uint8Array) {
    this.#group = group
  }

  /** @param range a deleteRange that was read from the group */
  *before({ family, key: start, value: end }: Write): Generator<Uint8Array> {
    const keys = this.#keysByFamily.get(family) ?? this.#sort(family)
    let low = 0
    for (let high = keys.length; low < high;) {
      const middle = (low + high) >>> 1
      if (compareBytes(keys[middle]!, start) < 0) low = middle + 1
      else high = middle
    }
    for (let i = low; i < keys.length && compareBytes(keys[i]!, end) < 0; i++) {
      // All keys are views of the group, so their offsets give the order of the writes.
      if (keys[i]!.byteOffset < start.byteOffset) yield keys[i]!
    }
  }

  #sort(family: number): Uint8Array[] {
    const group = this.#group
    const view = viewOf(group)
    const keys: Uint8Array[] = []
    for (let at = 0; at < group.length;) {
      const end = at + view.getUint32(at, true)
      for (const write of writesOf(group, at + BATCH_HEADER_BYTES, end)) {
        if (write.type === PUT && write.family === family) keys.push(write.key)
      }
      at = end
    }
    this.#keysByFamily.set(family, keys.sort(compareBytes))
    return keys
  }
}
