/** Reads the payload and the properties of a message from the flags of `pub` and `request`. */
import { createInterface } from 'node:readline'
import { Readable } from 'node:stream'
import { errorMessage } from '../../../base/errors.ts'
import { readBounded } from '../../../base/io/bounded-read.ts'
import type { FlagsOf } from '../../../command/commander.ts'
import { CommandError, EXIT } from '../../../command/exit.ts'
import { checkTopic, readFile, toUserProperty } from '../../../command/mqtt-connection.ts'
import type { PublishProperties } from '../../../mqtt/codec/index.ts'
import type { declarePub } from './declaration.ts'

/** The most that an MQTT packet can hold. */
const PAYLOAD_BYTES_MAX = 268_435_455
/** A line is held as a string, which takes heap space. */
const LINE_BYTES_MAX = 32 * 1024 * 1024

type MessageFlags = Pick<
  FlagsOf<typeof declarePub>,
  | 'message'
  | 'file'
  | 'lines'
  | 'stdin'
  | 'empty'
  | 'expiry'
  | 'contentType'
  | 'responseTopic'
  | 'correlation'
  | 'property'
>

export type Payloads = Iterable<Buffer> | AsyncIterable<Buffer>

/** @param choices the command's flags that give a payload, for the error message */
export function payloadsOf(flags: MessageFlags, choices: string): Payloads {
  const { message, file, lines, stdin, empty } = flags
  if ([message, file, lines, stdin, empty].filter((given) => given !== undefined).length !== 1) {
    throw new CommandError(EXIT.usage, `No payload given: use exactly one of ${choices}`)
  }
  if (message !== undefined) return [Buffer.from(message)]
  if (file !== undefined) return [readFile(file, PAYLOAD_BYTES_MAX)]
  if (lines) return linesOfStdin()
  return stdin ? allOfStdin() : [Buffer.alloc(0)]
}

async function* linesOfStdin(): AsyncGenerator<Buffer> {
  const input = Readable.from(withShortLines(process.stdin))
  for await (const line of createInterface({ input, crlfDelay: Number.POSITIVE_INFINITY })) yield Buffer.from(line)
}

async function* withShortLines(source: AsyncIterable<Buffer>): AsyncGenerator<Buffer> {
  let lineBytes = 0
  for await (const chunk of source) {
    const lastEnd = Math.max(chunk.lastIndexOf('\n'), chunk.lastIndexOf('\r'))
    lineBytes = lastEnd < 0 ? lineBytes + chunk.length : chunk.length - lastEnd - 1
    if (lineBytes > LINE_BYTES_MAX) {
      throw new CommandError(EXIT.usage, `Cannot read standard input: a line is longer than ${LINE_BYTES_MAX} bytes`)
    }
    yield chunk
  }
}

async function* allOfStdin(): AsyncGenerator<Buffer> {
  yield await readBounded(process.stdin, PAYLOAD_BYTES_MAX).catch((error) => {
    throw new CommandError(EXIT.usage, `Cannot read standard input: ${errorMessage(error)}`)
  })
}

export function propertiesOf({
  expiry,
  contentType,
  responseTopic,
  correlation,
  property = [],
}: MessageFlags): PublishProperties {
  if (responseTopic !== undefined) checkTopic(responseTopic)
  return {
    ...(expiry === undefined ? {} : { messageExpiryInterval: expiry }),
    ...(contentType === undefined ? {} : { contentType }),
    ...(responseTopic === undefined ? {} : { responseTopic }),
    ...(correlation === undefined ? {} : { correlationData: Buffer.from(correlation) }),
    ...(property.length === 0 ? {} : { userProperties: property.map(toUserProperty) }),
  }
}
