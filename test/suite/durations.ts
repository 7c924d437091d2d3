import { readFileSync } from 'node:fs'

/** Seconds per test file, as written by `record-durations.ts`. They only decide which files start first. */
export const DURATIONS_PATH = 'test/suite/durations.json'
export const DURATIONS: Readonly<Record<string, number>> = JSON.parse(readFileSync(DURATIONS_PATH, 'utf8'))
