# packaging/rpm defines the ashlar_* macros and prepares the source directory.

# The files are final, and the same as in the other packages.
%global __os_install_post %{nil}
%global debug_package %{nil}
%global _build_id_links none
# The same input gives the same checksum.
%global _buildhost localhost
%global use_source_date_epoch_as_buildtime 1
%global clamp_mtime_to_source_date_epoch 1
%global _binary_payload w7.zstdio

Name: ashlar
Version: %{ashlar_version}
Release: 1
Summary: %{ashlar_summary}
License: Apache-2.0
Group: System Environment/Daemons
Packager: %{ashlar_packager}
Requires: systemd
Requires(pre): coreutils
Requires(post): coreutils, systemd
Requires(preun): systemd
Requires(postun): systemd
Recommends: ca-certificates, qemu-img
Suggests: iscsi-initiator-utils, nbd, nftables, nvme-cli, smartmontools

%description
%include %{_sourcedir}/description

%install
cp --archive %{_sourcedir}/root/etc %{_sourcedir}/root/usr %{buildroot}

%pre -f %{_sourcedir}/preinst

%post -f %{_sourcedir}/postinst

%preun -f %{_sourcedir}/prerm

%postun -f %{_sourcedir}/postrm

%files
%dir /etc/needrestart
%dir /etc/needrestart/conf.d
%config(noreplace) /etc/needrestart/conf.d/ashlar.conf
/usr/bin/ashlar
/usr/lib/systemd/system/*
/usr/lib/sysusers.d/*
/usr/lib/tmpfiles.d/*
/usr/lib/udev/rules.d/*
/usr/libexec/ashlar
/usr/share/ashlar
/usr/share/bash-completion/completions/*
/usr/share/fish/vendor_completions.d/*
/usr/share/zsh/site-functions/*
%doc /usr/share/doc/ashlar
%doc /usr/share/man/man1/*
%license /usr/share/licenses/ashlar

%changelog
* %{ashlar_date} %{ashlar_packager} - %{ashlar_version}-1
- CHANGELOG.md in /usr/share/doc/ashlar lists the changes.
