import { decodeText } from '../base/io/text-file.ts'
import { escapeText } from '../base/text/escape.ts'
import { CommandError, EXIT } from './exit.ts'

const CHARACTERS_MAX = 1024

/** Prompts on the terminal without echoing the input. */
export async function promptHidden(question: string): Promise<string> {
  const input = process.stdin
  if (!input.isTTY)
    throw new CommandError(
      EXIT.usage,
      'Cannot prompt for a password without a terminal: use --stdin with passwd, or --password-file',
    )
  // Turn echo off before printing the prompt, so that input typed right after it is not shown.
  input.setRawMode(true)
  process.stderr.write(question)
  input.setEncoding('utf8')
  try {
    return await readUntilEnter(input)
  } finally {
    input.setRawMode(false)
    input.pause()
    process.stderr.write('\n')
  }
}

async function readUntilEnter(input: NodeJS.ReadStream): Promise<string> {
  return await new Promise((resolve, reject) => {
    let text = ''
    const onData = (chunk: string) => {
      for (const character of chunk) {
        if (character === '\r' || character === '\n') return finish(() => resolve(text))
        if (character === '\u0003' || character === '\u0004') {
          return finish(() => reject(new CommandError(EXIT.failed, 'Interrupted: nothing was changed')))
        }
        if (character === '\u007f' || character === '\b') text = [...text].slice(0, -1).join('')
        else if (character >= ' ' && text.length < CHARACTERS_MAX) text += character
      }
    }
    const finish = (settle: () => void) => {
      input.off('data', onData)
      settle()
    }
    input.on('data', onData)
    // Resume standard input explicitly: an earlier prompt paused it, and adding a listener does not resume it.
    input.resume()
  })
}

/** Reads a password from standard input, or prompts for it twice. */
export async function readNewPassword(fromStdin: boolean): Promise<string> {
  const password = fromStdin ? await readLineFromStdin() : await promptHidden('Password: ')
  if (password === '') throw new CommandError(EXIT.usage, 'An empty password is not allowed: nothing was changed')
  if (!fromStdin && (await promptHidden('Again: ')) !== password) {
    throw new CommandError(EXIT.usage, 'The passwords differ: nothing was changed')
  }
  return password
}

/** Asks the user to confirm a loss of data. Throws unless there is a terminal, and the answer is `y` or `yes`. */
export async function confirmLoss(warning: string): Promise<void> {
  if (!process.stdin.isTTY) throw new CommandError(EXIT.usage, `${warning}: repeat the command with --yes to confirm`)
  process.stderr.write(`${escapeText(warning)}. Continue? [y/N] `)
  if (/^y(es)?$/i.test((await readLineFromStdin()).trim())) return
  throw new CommandError(EXIT.failed, 'Cancelled: nothing was changed')
}

/** Reads the first line of standard input, without its line ending. */
export async function readLineFromStdin(): Promise<string> {
  let bytes = Buffer.alloc(0)
  for await (const chunk of process.stdin) {
    bytes = Buffer.concat([bytes, chunk])
    // A character has at most four bytes.
    if (bytes.includes('\n') || bytes.length > 4 * CHARACTERS_MAX) break
  }
  return decodeText(bytes).split('\n', 1)[0]!
}
