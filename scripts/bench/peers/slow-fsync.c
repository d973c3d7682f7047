/*
 * An LD_PRELOAD library that simulates a slow disk. While the file $SLOW_FSYNC_DIRECTORY/PID exists, each fsync and fdatasync of that
 * process is delayed by the number of milliseconds in the file.
 */
#define _GNU_SOURCE
#include <stdio.h>
#include <stdlib.h>
#include <sys/syscall.h>
#include <unistd.h>

static void delay(void) {
  char path[4096];
  snprintf(path, sizeof path, "%s/%d", getenv("SLOW_FSYNC_DIRECTORY"), getpid());
  FILE *file = fopen(path, "re");
  if (file == NULL) return;
  int ms;
  if (fscanf(file, "%d", &ms) == 1) usleep(ms * 1000);
  fclose(file);
}

int fsync(int fd) {
  delay();
  return syscall(SYS_fsync, fd);
}

int fdatasync(int fd) {
  delay();
  return syscall(SYS_fdatasync, fd);
}
