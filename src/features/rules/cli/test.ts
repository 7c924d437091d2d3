import { isUtf8 } from 'node:buffer'
import { errorMessage } from '../../../base/errors.ts'
import { readBounded } from '../../../base/io/bounded-read.ts'
import { asCivil } from '../../../base/time/civil-time.ts'
import { apiRequestTo } from '../../../command/api-client.ts'
import { CommandError, EXIT, usageError } from '../../../command/exit.ts'
import { checkTopic, readFile, toUserProperty } from '../../../command/mqtt-connection.ts'
import { show } from '../../../command/output.ts'
import { printFailure } from '../../../command/report-error.ts'
import { type Target, targetOf } from '../../../command/target.ts'
import { isDelayedTopic } from '../../../delayed/index.ts'
import { compileRules } from '../../../rules/compile.ts'
import { InvalidRule, RULE_LIMITS } from '../../../rules/contract.ts'
import { testRules as runSample, type Sample, type TestResult } from '../../../rules/sample.ts'
import { likelyRefusal } from '../../messages/cli/reserved-topics.ts'
import type { Flags } from './declaration.ts'
import { type RuleFile, readRuleFile, type TenantChoice } from './file.ts'
import { formatTrace } from './trace.ts'

type TestFlags = Flags<'test'> & TenantChoice

/** Enough to show what happens to a payload that is too large for a rule to read, and small enough for one request. */
const PAYLOAD_BYTES_MAX = 2 * RULE_LIMITS.payloadBytes

export async function testRules(flags: TestFlags): Promise<number> {
  if (flags.offline && flags.file === undefined) throw usageError('--offline needs the rules: give --file')
  if (flags.stdin && flags.file === '-') throw usageError('Standard input can hold the rules or the payload, not both')
  const sample = await sampleOf(flags)
  const file = flags.file === undefined ? null : await readRuleFile(flags.file, flags)
  const target = file === null ? targetOf(flags) : flags.offline ? null : findTarget(flags)
  const result = target === null ? testLocally(file!, sample) : await testOnNode(target, file, sample, flags)
  show(flags, result, () => formatTrace(sample, result))
  return result.outcome === 'refused' || result.steps.some(({ error }) => error !== null) ? EXIT.failed : EXIT.ok
}

function findTarget(flags: TestFlags): Target | null {
  try {
    return targetOf(flags)
  } catch (error) {
    if (error instanceof CommandError && error.exitCode === EXIT.notRunning) return null
    throw error
  }
}

async function testOnNode(
  target: Target,
  file: RuleFile | null,
  message: Sample,
  flags: TestFlags,
): Promise<TestResult> {
  const request = apiRequestTo(target, 'POST /tenants/{tenant}/rule-tests', {
    to: 'test rules',
    params: { tenant: file?.tenant ?? flags.tenant },
    body: {
      message: { ...message, userProperties: [...(message.userProperties ?? [])] },
      rules: file === null ? undefined : [...file.rules],
    },
  })
  return await (file === null ? request : file.locating(request))
}

/** Runs the evaluator that a node runs. Only the tenant's settings are unknown here. */
function testLocally(file: RuleFile, sample: Sample): TestResult {
  const topicProblem = (topic: string) =>
    isDelayedTopic(topic) || likelyRefusal(topic) !== null ? 'the topic is reserved for the broker' : null
  try {
    return runSample(compileRules(file.rules, { tenant: file.tenant, topicProblem }), sample, asCivil(Date.now()))
  } catch (error) {
    throw error instanceof InvalidRule ? file.explain(error.detail) : error
  }
}

async function sampleOf(flags: TestFlags): Promise<Sample> {
  const { topic, previous, qos, retain = false, expiry, contentType, responseTopic, property = [], id, user } = flags
  for (const name of [topic, responseTopic]) if (name !== undefined) checkTopic(name)
  const refusal = likelyRefusal(topic)
  if (refusal !== null) printFailure(`warning: a real message would not reach the rules. ${refusal}`)
  else if (isDelayedTopic(topic))
    printFailure('warning: a delayed message meets the rules on its inner topic: test that')
  const payload = await payloadOf(flags)
  const encoding = isUtf8(payload) ? 'utf8' : 'base64'
  return {
    topic,
    payload: payload.toString(encoding),
    encoding: encoding === 'utf8' ? 'text' : encoding,
    clientId: id,
    qos,
    retain,
    userProperties: property.map(toUserProperty).map(([name, value]) => ({ name, value })),
    ...(previous !== undefined && { previousPayload: Buffer.from(previous).toString(encoding) }),
    ...(user !== undefined && { user }),
    ...(expiry !== undefined && { expirySeconds: expiry }),
    ...(contentType !== undefined && { contentType }),
    ...(responseTopic !== undefined && { responseTopic }),
  }
}

async function payloadOf({ message, payloadFile, stdin, empty }: TestFlags): Promise<Buffer> {
  if ([message, payloadFile, stdin, empty].filter((given) => given !== undefined).length !== 1)
    throw usageError('Give the payload with exactly one of --message, --payload-file, --stdin and --empty')
  if (payloadFile !== undefined) return readFile(payloadFile, PAYLOAD_BYTES_MAX)
  if (!stdin) return Buffer.from(message ?? '')
  return await readBounded(process.stdin, PAYLOAD_BYTES_MAX).catch((error) => {
    throw usageError(`Cannot read standard input: ${errorMessage(error)}`)
  })
}
