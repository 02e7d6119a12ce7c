/* Assertions and constants shared by the tests. */
#include <stdio.h>
#include <string.h>

#define KEY "BwcHBwcHBwcHBwcHBwcHBwcHBwcHBwcHBwcHBwcHBwc= # a comment\n"
#define EXPECT(value, expected) expect((long long)(value), (long long)(expected), #value, __LINE__)

static int passed;
static int failed;

static void expect(long long value, long long expected, const char *text, int line) {
    if (value == expected) {
        passed++;
        return;
    }
    printf("line %d: %s is %ld, not %ld\n", line, text, (long)value, (long)expected);
    failed = 1;
}
