// Recognises statements whose meaning depends on having a connection or a transaction of their own.

const SESSION_SETTING =
  /(^|;|\*\/)\s*(re)?set\s+(?!\s|local\b|transaction\b|constraints\b)|set_config[^;]{0,500}\bfalse\b/i;
const LOCK =
  /\bfor\s+(update|share|no\s+key|key)\b|advisory_(xact_)?lock|\bshare\s+mode\b|\bget_lock\b|(^|;|\*\/)\s*lock\s/i;
const TAKE_NAMED_LOCK = /\bget_lock\s*\(/i;
const RELEASE_NAMED_LOCK = /\brelease_(lock|all_locks)\s*\(/i;
const COUNT = /\b(found_rows|row_count)\s*\(/i;
const LOCAL_SETTING = /\bset\s+local\b|\bset_config\b/i;
const STRING_OR_COMMENT = /'[^']*'|--.*?$|\/\*.*?\*\//gms;
const QUOTED = /'[^']*'|(\$\w*\$).*?\1|--.*?$|\/\*.*?\*\//gms;

const QUERY_OR_CHANGE = /^(\s|--.*\n|\/\*[^*/]*\*\/)*(select|insert|update|delete|merge|with|values)\b/i;
const NOT_PLAIN = /;\s*\S|advisory|pactum/i;

/**
 * Whether the text is one query or change that needs no rule of the gateway. Those cover COMMIT, savepoints, session
 * locks and Pactum's own tables. In doubt, a text is not plain.
 */
export function isPlain(text: unknown): boolean {
  return typeof text === "string" && QUERY_OR_CHANGE.test(text) && !NOT_PLAIN.test(text);
}

/** Whether the text may change a setting for the whole session. */
export function setsForSession(text: string): boolean {
  return SESSION_SETTING.test(text);
}

/** Libraries such as Sequelize write values into the text, and the words of those must not count. */
function has(words: RegExp): (text: string) => boolean {
  return (text) => words.test(text) && words.test(text.replace(STRING_OR_COMMENT, " "));
}

export const takesLock = has(LOCK);
export const takesNamedLock = has(TAKE_NAMED_LOCK);
export const releasesNamedLock = has(RELEASE_NAMED_LOCK);
/** Whether the text asks MySQL about the statement before it. */
export const asksForCount = has(COUNT);

/** Whether the text makes local settings and then uses them. Without Pactum, it is a transaction by itself. */
export function isImplicitTransaction(text: string): boolean {
  if (!LOCAL_SETTING.test(text)) return false;
  const statements = text.replace(QUOTED, " ").split(";");
  const sets = statements.filter((each) => each.trim()).map((each) => LOCAL_SETTING.test(each));
  return sets.includes(true) && sets.at(-1) === false;
}
