/** Decides whether the consumers of a scenario got clearly less from one build than from another. */

/** A count is clearly less if it is short by more than this share, and by more than this many messages. */
const TOLERANCE = { share: 0.1, messages: 32 }
/** Where jobs fail, a build may leave this many more good jobs unfinished. */
const UNFINISHED_TOLERANCE = 2

export interface Outcome {
  /** The different messages that were acknowledged by the end of the run. */
  total: number
  /** How many of them are among the newest, which the policy `oldest` must keep. 0 under other policies. */
  newest: number
  /** Only where jobs fail: the good jobs that were never acknowledged, because they are dead letters or still wait. */
  unfinished?: number
  consumers: {
    /** The messages that it had acknowledged shortly after the load. */
    timely: number
    /** How often it lost its connection, apart from its own crashes. */
    disconnects: number
    /** The peak of its unacknowledged messages. It helps to explain a loss, and is not compared. */
    heldMax: number
  }[]
}

export interface Loss {
  measure: string
  got: number
  baseline: number
  /** True if the other members of its group handled what this one did not. That is no regression. */
  isShifted: boolean
}

export function findLosses(outcome: Outcome, released: Outcome): Loss[] {
  const losses: Loss[] = []
  const compare = (measure: string, got: number, baseline: number, isShifted = false) => {
    if (baseline - got > Math.max(TOLERANCE.messages, TOLERANCE.share * baseline))
      losses.push({ measure, got, baseline, isShifted })
  }
  compare('total', outcome.total, released.total)
  compare('newest', outcome.newest, released.newest)
  const [{ unfinished: got = 0 }, { unfinished: baseline = 0 }] = [outcome, released]
  if (got - baseline > UNFINISHED_TOLERANCE) losses.push({ measure: 'unfinished', got, baseline, isShifted: false })
  const groupKeptUp = timelySum(released) - timelySum(outcome) <= TOLERANCE.messages
  for (const [index, { timely, disconnects }] of outcome.consumers.entries()) {
    const before = released.consumers[index]!
    compare(`c${index} timely`, timely, before.timely, groupKeptUp)
    if (disconnects > before.disconnects)
      losses.push({
        measure: `c${index} disconnects`,
        got: disconnects,
        baseline: before.disconnects,
        isShifted: false,
      })
  }
  return losses
}

function timelySum({ consumers }: Outcome): number {
  return consumers.reduce((sum, { timely }) => sum + timely, 0)
}
