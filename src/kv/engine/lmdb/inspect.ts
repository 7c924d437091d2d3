import { statSync } from 'node:fs'
import { join } from 'node:path'
import { readDurable } from '../disk/durable-marker.ts'
import { checkOpened } from '../disk/open-checks.ts'
import { PageFile } from './page-file.ts'
import { checkNotTruncated } from './size-marker.ts'
import { getInternal, readMetas, readState, type State } from './state.ts'
import { Survey } from './survey.ts'

export interface Inspected {
  file: PageFile
  state: State
  /** The damage that was found in the structure of the file. */
  problem: string | null
  /** The number of the last batch. */
  number: number
}

/**
 * Opens the file of a closed database for reading, and throws if it is unusable or has lost writes. Returns null if it
 * does not exist yet. It changes nothing.
 * @param pagesMax limits the survey. Reads and writes check the pages that they use in any case.
 */
export function inspect(
  path: string,
  setup: { markerPath: string; acceptLoss: boolean },
  pagesMax: number,
): Inspected | null {
  const known = readDurable(setup.markerPath)
  const check = (state: State | null) => checkOpened((key) => getInternal(state, key), known, setup)
  if (!statSync(join(path, 'data.mdb'), { throwIfNoEntry: false })?.size) {
    checkNotTruncated(path, undefined)
    check(null)
    return null
  }
  const file = new PageFile(join(path, 'data.mdb'))
  try {
    checkNotTruncated(path, readMetas(file)[0])
    const state = readState(file)
    const { number } = check(state)
    const survey = new Survey(file, state)
    const walk = survey.walk()
    for (let pages = 0; pages < pagesMax && survey.problem === null && !walk.next().done;) pages++
    return { file, state, problem: survey.problem, number }
  } catch (error) {
    file.close()
    throw error
  }
}
