/** The API's messages also serve the command line, and some name its flags. This table has what the console says instead. */
const WORDING: readonly (readonly [RegExp, string])[] = [
  [/: change it with `flockmq .*/, '. Edit it, or choose another name.'],
  [/ With --yes \(API: force=true\), .*/, ''],
  [/ with `flockmq roles set .*/, ' in its editor'],
  [
    /: retry later, or discard it with force=true \(--yes\)/,
    '. Close this dialog, and delete it again to see what is lost.',
  ],
  [/ requires --yes: /, ' has new warnings: '],
  [/give the group `--attempts 0` \(`attemptsMax: 0`\)/, 'set the group’s attempts to 0'],
  [/add --exact/, 'choose “Import names as written”'],
  [/--ignore-unknown/, '“Skip unknown columns”'],
  [/--pbkdf2 and --on-conflict update/, 'the algorithm “PBKDF2”, and “Update” for existing users'],
  [/ with --salt-position prefix or suffix/, ' as the EMQX hash algorithm'],
  [/, as in --pbkdf2 \S+/, ' after choosing “PBKDF2”'],
  [/without --pbkdf2/, 'without “PBKDF2”'],
  [/--pbkdf2/, 'the PBKDF2 parameters'],
]

export function inConsoleWords(message: string): string {
  return WORDING.reduce((text, [pattern, words]) => text.replace(pattern, words), message)
}

/** Replaces the name of a request's field with the label under which a form shows it. */
export function withLabel(line: string, label: string): string {
  const name =
    /^(?:Invalid \w+ definition: )?(?:"[\w.]+" (?:in the \w+ )?(?=must )|[a-z][\w.]*: (?=(?:must|is|cannot|contains|has) ))/
  return line.replace(name, () => `${label} `)
}
