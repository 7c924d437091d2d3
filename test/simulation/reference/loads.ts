/**
 * The loads under which something may wait for what does not concern it. Each adds a scene to a random program, whose
 * subscribers with wildcards take part in it. The small thresholds of a seed make these sizes large.
 */
import type { Dice } from './dice.ts'
import { type Program, parseProgram } from './program.ts'

/** A load multiplies the cost of each step and each session, so it shortens its program to these sizes. */
const STEPS_MAX = 16
const CROWD_MAX = 3

/** Returns the lines that prepare the load, and those that are inserted among the program's steps. */
type Load = (dice: Dice) => [setup: string, scene: string]

export const LOADS = {
  retainedSet: ({ pick, between }) => [
    `source publish topic=t/r/* qos=${pick(0, 1, 1)} retain count=${pick(40, 100)}
    source sleep ms=200`,
    `reader connect session=${pick(0, 600, 600)} receiveMaximum=${pick(0, 1, 3)} at=${between(0, 5)}
    reader subscribe topic=t/x/command qos=1
    source publish topic=t/x/command qos=${pick(0, 1)} count=10 ms=50 expiry=${pick(0, 2)} wait=self
    ${pick('', '', 'reader stop-acks', 'reader stop-reads')}
    reader subscribe topic=t/r/# qos=1 wait=no
    ${pick('', 'reader subscribe topic=t/r/# qos=1 retainHandling=1 wait=no')}
    reader sleep ms=${pick(10, 100, 600)}
    ${pick('', 'reader resume', 'reader leave', 'reader leave how=reset')}`,
  ],
  backlog: ({ pick, between }) => {
    const connect = `device connect session=${pick(0, 600)}`
    const at = between(0, 5)
    return [
      `tenant inboundMessagesPerSecondMax=${pick(20, 40)} ${pick('', 'queueMessagesMax=30')}
      archive crowd topic=t/x/reading qos=1
      watcher subscribe topic=t/x/alarm qos=1`,
      `${connect} at=${at} ${pick('', 'will=t/x/alarm qos=1')}
      device publish topic=t/x/reading qos=${pick(0, 1, 1)} count=${pick(40, 80)} wait=no
      device sleep ms=300
      ${pick('device leave', 'device leave how=reset', `${connect} at=${between(0, 5)}`, `operator restart at=${at}`)}
      ${pick('', 'device publish topic=t/x/alarm qos=1')}`,
    ]
  },
  unrelated: ({ pick, between }) => [
    `fleet crowd topic=t/x/all qos=1 count=12
    watcher subscribe topic=t/x/all,t/x/other qos=${pick(0, 1)}`,
    `sender connect session=${pick(0, 600)} at=${between(0, 5)}
    sender subscribe topic=t/x/old qos=1
    sender publish topic=t/x/all qos=1 count=${pick(1, 10)} wait=no
    ${Array.from({ length: pick(0, 8) }, (_, i) => `peer${i} publish topic=t/x/all qos=1 wait=self`).join('\n')}
    sender unsubscribe topic=t/x/old wait=no
    ${pick('', 'sender subscribe topic=t/x/new qos=1 wait=no')}
    sender publish topic=t/x/other qos=${pick(0, 1)}`,
  ],
} satisfies Record<string, Load>

export function withLoads(program: Program, loads: Load[], dice: Dice): Program {
  if (loads.length === 0) return program
  const settings = { ...program.settings }
  const steps = program.steps
    .slice(0, STEPS_MAX)
    .map((step) => (step.does === 'crowd' ? { ...step, count: CROWD_MAX } : step))
  const parts = loads.map((load) => load(dice).map(parseProgram) as [Program, Program])
  for (const [setup, scene] of parts) {
    Object.assign(settings, setup.settings)
    steps.splice(dice.between(0, steps.length), 0, ...scene.steps)
  }
  return { settings, steps: [...parts.flatMap(([setup]) => setup.steps), ...steps] }
}
