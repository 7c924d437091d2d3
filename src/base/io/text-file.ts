import { readBoundedFile, readStartupFileSync } from './bounded-read.ts'
import { type ParseLimits, parseLimits, RAISE_HEAP } from './heap-limits.ts'
import { encoding } from './libraries.ts'
import { describeDenial, isPermissionError } from './permissions.ts'

/**
 * Decodes UTF-8, or UTF-16 with a byte order mark, which Windows PowerShell writes. Line endings become `\n`. Bytes that are
 * not valid UTF-8 become U+FFFD, which parsers reject outside comments.
 */
export function decodeText(bytes: Uint8Array): string {
  return encoding()
    .legacyHookDecode(bytes)
    .replaceAll(/\r+\n?/g, '\n')
}

/**
 * Reads and decodes a file or pipe of at most `bytesMax` bytes, within the limits of the heap. Pass what it throws to
 * {@link describeFileError}. A running node calls it only within `withoutStalling`.
 */
export function readTextFileSync(path: string, bytesMax: number, limits = parseLimits()): string {
  return decodeWithin(readStartupFileSync(path, bytesMax), limits)
}

/** Reads and decodes a users or ACL file, which may be as large as the heap allows. */
export async function readListFile(path: string, limits = parseLimits()): Promise<string> {
  const bytes = await readBoundedFile(path, limits.bytesMax).catch((error: unknown) => {
    throw error instanceof RangeError ? new Error(`${error.message}; ${RAISE_HEAP}`) : error
  })
  return decodeWithin(bytes, limits)
}

function decodeWithin(bytes: Buffer, { bytesMax, itemsMax }: ParseLimits): string {
  if (bytes.length > bytesMax) throw new Error(`it is larger than ${bytesMax} bytes; ${RAISE_HEAP}`)
  if (hasMoreLines(bytes, itemsMax)) throw new Error(`it has more than ${itemsMax} lines; ${RAISE_HEAP}`)
  const text = decodeText(bytes)
  if (text.includes('\0')) throw new Error('it has zero bytes, so it is not UTF-8 text: save it as UTF-8')
  return text
}

/** Counts both kinds of line ending separately, because a file may use either or both. */
function hasMoreLines(bytes: Buffer, linesMax: number): boolean {
  return [0x0a, 0x0d].some((ending) => {
    let lines = 0
    for (let at = bytes.indexOf(ending); at >= 0 && lines <= linesMax; at = bytes.indexOf(ending, at + 1)) lines++
    return lines > linesMax
  })
}

const FILE_ERRORS: Readonly<Record<string, string>> = {
  ENOENT: 'there is no such file',
  EISDIR: 'it is a directory',
  ENOTDIR: 'a part of the path is not a directory',
  ELOOP: 'too many levels of symbolic links',
  ENOSPC: 'the disk is full',
  EROFS: 'the file system is read-only',
  EPIPE: 'the reader has closed the pipe',
  ENAMETOOLONG: 'the name is too long',
}

/**
 * Describes why a file could not be read. The text names only paths that exist, in case the user put a secret where a
 * path was expected.
 */
export function describeFileError(error: unknown): string {
  if (isPermissionError(error)) return describeDenial(error)
  const { code, message } = error as NodeJS.ErrnoException
  return code === undefined ? message : (FILE_ERRORS[code] ?? code)
}
