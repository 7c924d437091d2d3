import { BrokerError } from '../base/errors.ts'

const DEPTH_MAX = 32
/** Maximum object members and array items in one body. A batch of 1,000 messages can have 100 for each. */
const VALUES_MAX = 100_000
/** The memory of a parsed value, besides its text. */
const VALUE_BYTES = 56

/**
 * Throws INVALID_ARGUMENT if a JSON text is too deep or has too many values. The time and memory that parsing and
 * validation need depend on these, far more than on the length. Malformed text is left to the parser.
 * @returns the memory that the parsed form needs in addition to the text's length
 */
export function checkJsonShape(text: string): number {
  const structure = /["[\]{},]/g
  let depth = 0
  let values = 0
  let marks = 0
  while (structure.test(text)) {
    const at = structure.lastIndex - 1
    const mark = text[at]
    if (mark === '"') structure.lastIndex = endOfString(text, at)
    else if (mark === ']' || mark === '}') depth--
    else if (++values > VALUES_MAX) throw invalid(`has more than ${VALUES_MAX} values: split the request`)
    else if (mark !== ',' && ++depth > DEPTH_MAX) throw invalid(`is nested more than ${DEPTH_MAX} levels deep`)
    // Valid JSON has at most four marks per value: its separator, its key, and its string or closing bracket.
    if (++marks > 4 * (values + 1)) break
  }
  return values * VALUE_BYTES
}

/** Returns the index after the string that starts at `start`, or the end of the text if it is not closed. */
function endOfString(text: string, start: number): number {
  for (let at = text.indexOf('"', start + 1); at >= 0; at = text.indexOf('"', at + 1)) {
    let backslashes = 0
    while (text[at - 1 - backslashes] === '\\') backslashes++
    if (backslashes % 2 === 0) return at + 1
  }
  return text.length
}

function invalid(problem: string): BrokerError {
  return new BrokerError('INVALID_ARGUMENT', `The body ${problem}`)
}
