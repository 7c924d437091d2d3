/** Says which files have passed on a tree, which have failed, and which are left. */

const LEFT_SHOWN = 10

export const hasPassed = (result) => result?.failures.length === 0
const short = (tree) => tree.replace(/^(\w{12})\w+/, '$1')
const sum = (numbers) => numbers.reduce((a, b) => a + b, 0)

/** Returns the text, and the exit code. A file's last result on the tree counts. */
export function reportOf(files, results, tree) {
  const rows = files.map((file) => {
    const all = results.get(file.path) ?? []
    const own = all.filter((result) => result.tree === tree)
    return { ...file, result: own.at(-1), hasFailedBefore: !own.every(hasPassed), latest: all.at(-1) }
  })
  const passed = rows.filter(({ result }) => hasPassed(result))
  const failed = rows.filter(({ result }) => result !== undefined && !hasPassed(result))
  const left = rows.filter(({ result }) => result === undefined)
  const tests = (kind) => sum(rows.map(({ result }) => result?.[kind] ?? 0))
  const lines = [
    ...passed
      .filter(({ result }) => result.skipped > 0)
      .map(({ path, result }) => `SKIPPED ${result.skipped} in ${path}`),
    ...passed.filter(({ hasFailedBefore }) => hasFailedBefore).map(({ path }) => `PASSED AFTER A FAILURE ${path}`),
    ...failed.flatMap(({ path, result }) => [`FAILED ${path}`, ...result.failures.map((text) => `  ${text}`)]),
    ...describeLeft(left),
    `Tree ${short(tree)}: ${tests('passed')} tests passed, and ${tests('skipped')} were skipped.`,
    `Files: ${passed.length} passed, ${failed.length} failed, ${left.length} left`,
  ]
  return { text: lines.join('\n'), exitCode: failed.length > 0 ? 1 : left.length > 0 ? 3 : 0 }
}

function describeLeft(left) {
  if (left.length === 0) return []
  const histories = new Map()
  for (const { path, latest } of left) {
    const history =
      latest === undefined ? 'never run' : `${hasPassed(latest) ? 'passed' : 'failed'} on tree ${short(latest.tree)}`
    histories.set(history, [...(histories.get(history) ?? []), path])
  }
  const minutes = Math.ceil(sum(left.map(({ seconds }) => seconds)) / 60)
  return [
    `LEFT, about ${minutes} min one after the other:`,
    ...[...histories].flatMap(([history, paths]) => [
      `  ${paths.length} ${history}`,
      ...(paths.length <= LEFT_SHOWN ? paths.map((path) => `    ${path}`) : []),
    ]),
  ]
}
