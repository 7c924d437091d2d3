import { fstatSync } from 'node:fs'
import { join } from 'node:path'
import { DamageError, type DamageLog } from '../damage.ts'
import { PageSet } from './page.ts'
import { PageFile } from './page-file.ts'
import { SCRUB_DUE_KEY } from './scrubber.ts'
import { SIGNAL } from './signals.ts'
import { fileDamage, Snapshot } from './snapshot.ts'
import { getInternal, isRolledBack, readMetas, type State } from './state.ts'
import type { Commit } from './store-file.ts'
import { Survey } from './survey.ts'

interface Held {
  snapshot: Snapshot
  serial: number
  users: number
}

/** A survey holds a snapshot, and so makes the file grow. It is abandoned after this much growth. */
const SURVEY_GROWTH_BYTES_MAX = 64 * 1024 * 1024
/** It also delays the erasure of purged data, which commits once a second while it waits. */
const SURVEY_ERASURE_COMMITS_MAX = 30

/** The snapshots that the engine's thread reads. The storage thread preserves the pages of the oldest and all later. */
export class Snapshots {
  readonly #path: string
  readonly #signals: Int32Array
  readonly #log: DamageLog
  /** The oldest is first, and the last is the latest. */
  #held: Held[] = []
  #isChecked = false
  #audit: { survey: Survey; walk: Generator<void>; state: State; release: () => void } | null = null

  constructor(path: string, signals: Int32Array, log: DamageLog) {
    this.#path = join(path, 'data.mdb')
    this.#signals = signals
    this.#log = log
  }

  get latest(): Snapshot {
    return this.#held[this.#held.length - 1]!.snapshot
  }

  /** Returns the latest snapshot. An older copy of the file has valid pages, so each tick first rules that out. */
  forReading(): Snapshot {
    const { latest } = this
    if (this.#isChecked) return latest
    if (isRolledBack(latest.source.file, latest.source.state)) {
      const damage = fileDamage('it was rolled back')
      this.#log.report(damage)
      throw new DamageError(damage)
    }
    this.#isChecked = true
    setImmediate(() => (this.#isChecked = false))
    return latest
  }

  onCommit({ state, serial, isNewFile, free: bits }: Commit): void {
    const previous = isNewFile ? null : this.latest.source
    const file = previous?.file ?? new PageFile(this.#path)
    const free = bits === null ? (previous?.free ?? null) : { transaction: state.transaction, pages: new PageSet(bits) }
    const onSurvey = () => this.#requestRewrite(file)
    this.#held.push({ snapshot: new Snapshot({ file, state, free, log: this.#log, onSurvey }), serial, users: 0 })
    if (isNewFile) Atomics.store(this.#signals, SIGNAL.rewrite, 0)
    if (this.#audit !== null && (isNewFile || isHeldTooLong(this.#audit.state, state))) {
      this.#audit.walk.return(undefined)
      this.#audit.release()
    }
    this.#prune()
  }

  /** Keeps the latest snapshot readable until the returned function is called. */
  hold(): () => void {
    let held = this.#held.at(-1)
    held!.users++
    return () => {
      if (held !== undefined && --held.users === 0 && held !== this.#held.at(-1)) this.#prune()
      held = undefined
    }
  }

  /** Continues a survey of the file. Returns true at its end. */
  audit(bytesMax: number): boolean {
    const { file, state } = this.latest.source
    if (this.#audit === null) {
      const survey = new Survey(file, state)
      if (fstatSync(file.descriptor).nlink === 0) survey.problem ??= 'it was deleted or replaced'
      if (readMetas(file).length < 2) survey.problem ??= 'a meta page is damaged'
      if (isRolledBack(file, state)) survey.problem = 'it was rolled back'
      this.#audit = { survey, walk: survey.walk(), state, release: this.hold() }
    }
    const { survey, walk, release } = this.#audit
    let isPaused = false
    try {
      for (let bytes = state.pageBytes; survey.problem === null && !walk.next().done; bytes += state.pageBytes) {
        isPaused = bytes >= bytesMax && survey.problem === null
        if (isPaused) return false
      }
    } finally {
      if (!isPaused) {
        this.#audit = null
        release()
      }
    }
    if (survey.problem === null) return true
    this.#requestRewrite(file)
    if (!survey.isLeftToScans) this.#log.report(fileDamage(survey.problem))
    return true
  }

  close(): void {
    for (const file of this.#files()) file.close()
  }

  #requestRewrite(file: PageFile): void {
    if (file === this.latest.source.file) Atomics.store(this.#signals, SIGNAL.rewrite, 1)
  }

  #prune(): void {
    const before = this.#files()
    this.#held = this.#held.filter(({ users }, index, all) => users > 0 || index === all.length - 1)
    if (before.size > 1) for (const file of before) if (!this.#files().has(file)) file.close()
    Atomics.store(this.#signals, SIGNAL.oldestState, this.#held[0]!.serial)
  }

  #files(): Set<PageFile> {
    return new Set(this.#held.map(({ snapshot }) => snapshot.source.file))
  }
}

function isHeldTooLong(held: State, latest: State): boolean {
  if ((latest.lastPage - held.lastPage) * latest.pageBytes > SURVEY_GROWTH_BYTES_MAX) return true
  const commits = latest.transaction - held.transaction
  return commits > SURVEY_ERASURE_COMMITS_MAX && getInternal(latest, SCRUB_DUE_KEY) !== undefined
}
