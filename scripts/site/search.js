// Lets mdBook's search find a pasted line of an error or a log.
//
// mdBook needs all words of a query in one section, but no section has the line's time, addresses and names. If it finds
// nothing, the sections are ranked by the longest phrase that they share with the query. Rare words count more.

/* global elasticlunr */

(() => {
  const REMEDIES = /^(Troubleshooting|Runbooks|Log messages) /;
  const REMEDY_BOOST = 1.5;
  const QUERY_WORDS_MAX = 100;

  /** @type {(text: string) => string[]} */
  const words = (text) => text.toLowerCase().match(/[\p{L}_]+/gu) ?? [];

  /**
   * The weight of the heaviest run of words that both lists have.
   * @type {(query: string[], text: string[], weights: number[]) => number}
   */
  function sharedPhrase(query, text, weights) {
    let best = 0;
    // The weight of the run that ends at each word of the query, and at the current word of the text.
    const runs = weights.map(() => 0);
    for (const word of text) {
      for (let at = query.length - 1; at >= 0; at--) {
        runs[at] = query[at] === word ? (runs[at - 1] ?? 0) + weights[at] : 0;
        best = Math.max(best, runs[at]);
      }
    }
    return best;
  }

  /** @type {{ ref: string, doc: { breadcrumbs: string }, text: string[] }[] | undefined} */
  let sections;

  const searchAllWords = elasticlunr.Index.prototype.search;
  elasticlunr.Index.prototype.search = function (line, options) {
    const found = searchAllWords.call(this, line, options);
    if (found.length > 0) return found;
    sections ??= Object.entries(this.documentStore.docs).map(([ref, doc]) => ({
      ref,
      doc,
      text: words(`${doc.title} ${doc.body}`),
    }));
    const query = words(line).slice(0, QUERY_WORDS_MAX);
    const weights = query.map((word) => {
      const count = sections.filter(({ text }) => text.includes(word)).length;
      return Math.log(sections.length / Math.max(count, 1));
    });
    return sections
      .map(({ ref, doc, text }) => {
        const boost = REMEDIES.test(doc.breadcrumbs) ? REMEDY_BOOST : 1;
        return { ref, doc, score: boost * sharedPhrase(query, text, weights) };
      })
      .filter(({ score }) => score > 0)
      .toSorted((one, other) => other.score - one.score);
  };

  // mdBook searches after a key, which pasting with the mouse does not press.
  const box = document.getElementById("mdbook-searchbar");
  box.addEventListener("input", () => box.dispatchEvent(new Event("keyup")));
})();
